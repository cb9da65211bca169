"""Tests service.py against a node that was started with "pemba serve --testing --load policy.yaml"."""
import os
import unittest
import uuid

from fastapi.testclient import TestClient

os.environ["PEMBA_KEY"] = str(uuid.uuid4())  # a new key gets a fresh copy of policy.yaml
import service


class SharingTest(unittest.TestCase):
    def test_ben_reads_only_while_the_plan_is_shared(self) -> None:
        ann, ben = {"X-User": "ann"}, {"X-User": "ben"}
        with TestClient(service.app) as http:
            self.assertEqual(http.get("/documents/plan", headers=ben).status_code, 403)
            self.assertEqual(http.put("/documents/plan/readers/ben", headers=ann).status_code, 200)
            self.assertEqual(http.get("/documents/plan", headers=ben).status_code, 200)
            self.assertEqual(http.delete("/documents/plan/readers/ben", headers=ann).status_code, 200)
            self.assertEqual(http.get("/documents/plan", headers=ben).status_code, 403)


if __name__ == "__main__":
    unittest.main()
