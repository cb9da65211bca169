"""This program uses the generated code with the client. Lines that begin with "# wrong: " must fail in a type checker."""
import json
import sys
from datetime import datetime, timezone

import pemba
import policy as p

client = pemba.Client([f"http://{sys.argv[1]}"], key=sys.argv[2], timeout=60)
at = datetime(2030, 1, 1, tzinfo=timezone.utc)
expires = datetime(2200, 1, 1, 0, 0, 0, 500_000, timezone.utc)
everything = p.EverythingContext(
    b=True, u=1, d=0.5, raw="aGk=", wait="1h30m", at=at, ip="10.0.0.1", extra={"deep": [None]}, tags=["a"], times={"start": [at]}
)
tuples = [
    p.acme_group_member_tuple("eng", p.user_subject("ann")),
    p.class_def_tuple("a", p.robot_subject("r2")),
    p.document_parent_tuple("plan", p.class_subject("a")),
    p.document_viewer_tuple("plan", p.acme_group_member_set("eng")),
    p.document_viewer_tuple("news", p.user_wildcard()),
    p.document_viewer_with_on_duty_tuple("plan", p.user_subject("ben"), {"from": "home"}),
    p.document_viewer_expiring_tuple("plan", p.user_subject("cat"), expires),
    p.document_viewer_with_everything_expiring_tuple("plan", p.user_subject("dan"), everything, expires),
]
client.write(touch=tuples)
client.write(touch=tuples, if_allowed=[p.document_view_check("plan", p.user_subject("ann"))])

for check in [
    p.document_view_check("plan", p.user_subject("ann")),
    p.document_view_check("plan", p.acme_group_member_set("eng")),
    p.document_view_check("news", p.user_subject("eve")),
    p.document_view_check("plan", p.user_subject("dan")),
    p.document_view_check("plan", p.user_subject("ben"), p.OnDutyContext(hour=10)),
    p.document_run_check("plan", p.robot_subject("r2")),
    p.class_iam_service_accounts_list_check("a", p.robot_subject("r2")),
    p.document_view_check("plan", p.user_subject("ben")),
    p.class_later_check("a", p.user_subject("ann")),
]:
    print(json.dumps(client.check(check)))
assert list(client.list_objects(p.document_run_objects(p.robot_subject("r2")))) == ["plan"]
assert [subject.id for subject in client.list_subjects(p.document_run_subjects("plan", p.ROBOT_TYPE))] == ["r2"]
assert list(client.read_tuples(pemba.Filter(type=p.DOCUMENT_TYPE, subject_type=p.USER_TYPE, subject_id="cat"))) == [tuples[6]]
print(p.ACME_GROUP_TYPE, p.DOCUMENT_OWNER_RELATION, p.CLASS_IAM_SERVICE_ACCOUNTS_LIST_PERMISSION, p.ON_DUTY_CAVEAT)
try:
    client.write(touch=[p.document_viewer_expiring_tuple("plan", p.user_subject("cat"), datetime(2200, 1, 1))])
except ValueError:
    print("refused")

# wrong: p.document_edit_check("plan", p.user_subject("ann"))
# wrong: p.document_view_check("plan", p.robot_subject("r2"))
# wrong: p.document_view_check("plan", p.user_wildcard())
# wrong: p.document_run_check("plan", p.user_subject("ann"))
# wrong: p.document_view_tuple("plan", p.user_subject("ann"))
# wrong: p.document_owner_tuple("plan", p.user_wildcard())
# wrong: p.document_viewer_tuple("plan", p.acme_group_subject("eng"))
# wrong: p.document_viewer_tuple("plan", "ann")
# wrong: p.document_viewer_with_on_duty_tuple("plan", p.acme_group_member_set("eng"), {})
# wrong: p.document_viewer_with_on_duty_tuple("plan", p.user_subject("ann"), {"hour": "ten"})
# wrong: p.document_viewer_with_on_duty_tuple("plan", p.user_subject("ann"), {"minute": 1})
# wrong: p.document_veiw_objects(p.user_subject("ann"))
# wrong: p.document_run_objects(p.user_subject("ann"))
# wrong: p.document_run_subjects("plan", p.USER_TYPE)
# wrong: client.check(p.document_view_check("plan", p.user_subject("ann")), consistancy="latest")
