"""Lists the documents that a user may view, with Django's paginator."""

import operator
from functools import reduce

import pemba
from django.core.paginator import Paginator
from django.db import models

from columns import COLUMNS


class Document(models.Model):
    id = models.BigIntegerField(primary_key=True)
    title = models.CharField(max_length=200)
    # Declare every nullable column with null=True, or a negation would lose the rows without a value.
    folder_id = models.BigIntegerField(null=True)
    private = models.BooleanField()

    class Meta:
        app_label = "documents"
        db_table = "documents"


@models.Field.register_lookup
class Bytewise(models.Transform):
    """Compares a text column byte by byte, even if its collation ignores case, accents or trailing spaces."""

    lookup_name = "bytewise"

    def as_sql(self, compiler, connection):
        template = {
            "postgresql": 'CAST(%(expressions)s AS text) COLLATE "C"', "mysql": "CAST(%(expressions)s AS BINARY)", "sqlite": "%(expressions)s COLLATE BINARY",
        }[connection.vendor]
        return super().as_sql(compiler, connection, template=template)


def translate(row_filter, columns, fields):
    """Translates a row filter for any model. fields has the field name for each key of columns. For a foreign key, use "folder__pk"."""
    if any(column.template != "{}" for column in columns.values()):
        raise ValueError("translate cannot apply a column's template; remove it, and add its condition to the function test")

    def test(name, ids):
        field, type = fields[name], columns[name].type
        if type == "boolean":
            return models.Q((field, True))
        if type == "text":
            # The first test can use an index, and the second one is exact.
            return models.Q((f"{field}__in", ids), (f"{field}__bytewise__in", ids))
        return models.Q((f"{field}__in", ids))

    return row_filter.fold(
        in_=test,
        not_in=lambda name, ids: ~test(name, ids),
        or_=lambda operands: reduce(operator.or_, operands),
        and_=lambda operands: reduce(operator.and_, operands),
    )


def visible(row_filter, prefix=""):
    """Returns the condition for Document. With a prefix such as "parent__", it applies to the document behind that foreign key."""
    return translate(row_filter, COLUMNS, {"id": prefix + "id", "folder@folder": prefix + "folder_id", "private@user:*": prefix + "private"})


def list_documents(client, user, number):
    row_filter = client.row_filter(pemba.ObjectQuery("document", "view", user), columns=COLUMNS)
    page = Paginator(Document.objects.filter(visible(row_filter)).order_by("title", "id"), 20).get_page(number)
    page.object_list = client.check_page(row_filter, page.object_list, id=lambda document: str(document.id))
    return page
