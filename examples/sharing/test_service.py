"""Tests service.py against a node that was started with "pemba serve --testing --load policy.yaml"."""
import os
import unittest
import uuid

os.environ["PEMBA_KEY"] = str(uuid.uuid4())  # a new key gets a fresh copy of policy.yaml
import service


def status(user, method, path):
    return service.route(method, path.split("/"), user, "127.0.0.1")[0]


class SharingTest(unittest.TestCase):
    def test_ben_reads_only_while_the_plan_is_shared(self):
        self.assertEqual(status("ben", "GET", "documents/plan"), 403)
        self.assertEqual(status("ann", "PUT", "documents/plan/readers/ben"), 200)
        self.assertEqual(status("ben", "GET", "documents/plan"), 200)
        self.assertEqual(status("ann", "DELETE", "documents/plan/readers/ben"), 200)
        self.assertEqual(status("ben", "GET", "documents/plan"), 403)


if __name__ == "__main__":
    unittest.main()
