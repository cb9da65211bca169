"""This program uses the generated code with SpiceDB's HTTP API. Lines that begin with "# wrong: " must fail in a type checker."""
import json
import sys
import urllib.request
from datetime import datetime, timezone
from typing import Any

import policy as p


def call(path: str, body: dict[str, Any]) -> Any:
    headers = {"Authorization": f"Bearer {sys.argv[2]}", "Content-Type": "application/json"}
    request = urllib.request.Request(f"http://{sys.argv[1]}/v1/{path}", json.dumps(body).encode(), headers)
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
        return json.load(response)


at = "2030-01-01T00:00:00Z"
expires = datetime(2200, 1, 1, 0, 0, 0, 500_000, timezone.utc)
everything = p.EverythingContext(
    b=True, u=1, d=0.5, raw="aGk=", wait="1h30m", at=at, ip="10.0.0.1", extra={"deep": [None]}, tags=["a"], times={"start": [at]}
)
tuples = [
    p.acme_group_member_tuple("eng", p.UserSubject("ann")),
    p.class_def_tuple("a", p.RobotSubject("r2")),
    p.document_parent_tuple("plan", p.ClassSubject("a")),
    p.document_viewer_tuple("plan", p.AcmeGroupMemberSet("eng")),
    p.document_viewer_tuple("news", p.UserWildcard()),
    p.document_viewer_with_on_duty_tuple("plan", p.UserSubject("ben"), {"from": "home"}),
    p.document_viewer_expiring_tuple("plan", p.UserSubject("cat"), expires),
    p.document_viewer_with_everything_expiring_tuple("plan", p.UserSubject("dan"), everything, expires),
]
call("relationships/write", {"updates": [{"operation": "OPERATION_TOUCH", "relationship": t} for t in tuples]})

for check in [
    p.document_view_check("plan", p.UserSubject("ann")),
    p.document_view_check("plan", p.AcmeGroupMemberSet("eng")),
    p.document_view_check("news", p.UserSubject("eve")),
    p.document_view_check("plan", p.UserSubject("dan")),
    {**p.document_view_check("plan", p.UserSubject("ben")), "context": p.OnDutyContext(hour=10)},
    p.document_run_check("plan", p.RobotSubject("r2")),
    p.class_iam_service_accounts_list_check("a", p.RobotSubject("r2")),
    p.document_view_check("plan", p.UserSubject("ben")),
    p.class_later_check("a", p.UserSubject("ann")),
]:
    print(json.dumps(call("permissions/check", check)["permissionship"] == "PERMISSIONSHIP_HAS_PERMISSION"))
print(p.ACME_GROUP_TYPE, p.DOCUMENT_OWNER_RELATION, p.CLASS_IAM_SERVICE_ACCOUNTS_LIST_PERMISSION, p.ON_DUTY_CAVEAT)
try:
    p.document_viewer_expiring_tuple("plan", p.UserSubject("cat"), datetime(2200, 1, 1))
except ValueError:
    print("refused")

# wrong: p.document_edit_check("plan", p.UserSubject("ann"))
# wrong: p.document_view_check("plan", p.RobotSubject("r2"))
# wrong: p.document_view_check("plan", p.UserWildcard())
# wrong: p.document_run_check("plan", p.UserSubject("ann"))
# wrong: p.document_view_tuple("plan", p.UserSubject("ann"))
# wrong: p.document_owner_tuple("plan", p.UserWildcard())
# wrong: p.document_viewer_tuple("plan", p.AcmeGroupSubject("eng"))
# wrong: p.document_viewer_tuple("plan", "ann")
# wrong: p.document_viewer_with_on_duty_tuple("plan", p.AcmeGroupMemberSet("eng"), {})
# wrong: p.document_viewer_with_on_duty_tuple("plan", p.UserSubject("ann"), {"hour": "ten"})
# wrong: p.document_viewer_with_on_duty_tuple("plan", p.UserSubject("ann"), {"minute": 1})
