"""Runs the function that the argument names. It reads the function's arguments as JSON, and prints its result as JSON."""
import json
import sys
from urllib.parse import urlsplit

import pemba

SELECT = "SELECT id FROM documents d WHERE 'first' = {} AND {}"


def connect(database):
    """Returns a connection and its placeholder."""
    url = urlsplit(database["URL"])
    if database["Dialect"] == "postgresql":
        import psycopg2
        return psycopg2.connect(database["URL"]), "%s"
    if database["Dialect"] == "mysql":
        import pymysql
        return pymysql.connect(host=url.hostname, port=url.port, user=url.username, database=url.path[1:]), "%s"
    import sqlite3
    return sqlite3.connect(url.path[1:]), "?"


def load(database, statements, tables):
    connection, placeholder = connect(database)
    cursor = connection.cursor()
    for statement in filter(str.strip, statements.split(";")):
        cursor.execute(statement)
    for name, rows in tables.items():
        cursor.executemany(f"INSERT INTO {name} VALUES ({', '.join([placeholder] * len(rows[0]))})", rows)
    connection.commit()


def ids_of(connection, statement, values):
    cursor = connection.cursor()
    cursor.execute(statement, values)
    return sorted(str(id) for id, in cursor.fetchall())


def execute(database, conditions):
    """Runs the conditions of another client. MariaDB binds their parameters on the server, which PyMySQL alone would not do."""
    connection, _ = connect(database)
    for condition in conditions:
        statement, values = SELECT.format("?", condition["Text"]), condition["Values"]
        if database["Dialect"] == "mysql":
            statement, values = f"EXECUTE IMMEDIATE %s USING {', '.join(['%s'] * len(values))}", [statement, *values]
        yield ids_of(connection, statement, values)


def client_of(url):
    return pemba.Client([url], timeout=120)


def query_of(user):
    return pemba.ObjectQuery("document", "view", pemba.Subject("user", user))


def columns_of(mapping):
    return {name: pemba.Column(c["SQL"], c["Type"], c["Template"] or "{}") for name, c in mapping.items()}


def filter_of(client, question):
    options = {"within": pemba.Within(within["Column"], within["IDs"])} if (within := question["Within"]) else {}
    return client.row_filter(query_of(question["User"]), columns=columns_of(question["Columns"]), **options)


def select(url, database, questions):
    client, (connection, placeholder) = client_of(url), connect(database)
    for question in questions:
        text, values = filter_of(client, question).sql(database["Dialect"], ["first"])
        yield ids_of(connection, SELECT.format(placeholder, text), values)


def render(url, dialect, questions):
    def as_literal(value):
        """The vectors have PostgreSQL's array literals where Python has lists."""
        return "{" + ",".join(json.dumps(str(id), ensure_ascii=False) for id in value) + "}" if isinstance(value, list) else value

    client = client_of(url)
    for question in questions:
        try:
            text, values = filter_of(client, question).sql(dialect, ["first"], paramstyle="dollar" if dialect == "postgresql" else "qmark")
            yield {"Text": text, "Values": [as_literal(value) for value in values]}
        except pemba.PembaError as error:
            yield {"Error": error.reason}


def mistakes(url, mappings):
    from unittest import TestCase

    def rejects(function, *args, **kwargs):
        TestCase().assertRaises((TypeError, ValueError), function, *args, **kwargs)

    client, query, columns = client_of(url), query_of("0"), {"id": pemba.Column("id", "text")}
    for wrong in [*map(columns_of, mappings), ["id"], {"id": "id"}]:
        rejects(client.row_filter, query, columns=wrong)
    for within in None, pemba.Within("org@org", "acme"), pemba.Within("org@org", [1]):
        rejects(client.row_filter, query, columns=columns, within=within)
    rejects(client.row_filter, query, columns=columns, tenant=None)
    rejects(client.row_filter(query, columns={"id": pemba.Column("", "text")}).sql, "sqlite")
    row_filter = client.row_filter(query, columns=columns)
    rejects(row_filter.sql, "oracle")
    rejects(row_filter.sql, "sqlite", paramstyle="named")
    rejects(row_filter.fold, in_=lambda *_: None, not_in=lambda *_: None, or_=any, and_=all)
    rejects(client.check_page, row_filter, [1], id=int)


def django_pages(url, database, visits):
    import django.conf

    if database["Dialect"] == "mysql":
        import pymysql
        # Django checks the version of mysqlclient, which PyMySQL replaces.
        pymysql.version_info = (2, 2, 1)
        pymysql.install_as_MySQLdb()
    address, engine = urlsplit(database["URL"]), "django.db.backends." + database["Dialect"].replace("sqlite", "sqlite3")
    settings = {"ENGINE": engine, "NAME": address.path[1:], "USER": address.username, "HOST": address.hostname, "PORT": address.port}
    django.conf.settings.configure(DATABASES={"default": settings})
    django.setup()
    from with_django import list_documents

    client = client_of(url)
    for user, number in visits:
        page = list_documents(client, pemba.Subject("user", user), number)
        yield {"User": user, "Number": page.number, "Total": page.paginator.count, "IDs": [str(document.id) for document in page]}


def sqlalchemy_pages(url, database, visits):
    import sqlalchemy.orm
    from with_sqlalchemy import list_documents

    client = client_of(url)
    with sqlalchemy.orm.Session(sqlalchemy.create_engine(database["URL"])) as session:
        for user, number in visits:
            rows, total = list_documents(client, session, pemba.Subject("user", user), number)
            yield {"User": user, "Number": number, "Total": total, "IDs": [str(document.id) for document in rows]}


json.dump(list(globals()[sys.argv[1]](**json.load(sys.stdin)) or ()), sys.stdout)
