# The policy of the example. pemba stores the tuples of groups and folders. Those of documents are rows in tables.sql.
schema: |
  definition user {}

  definition group {
    relation member: user | group#member
  }

  definition folder {
    relation parent: folder
    relation viewer: user | group#member

    permission view = viewer + parent->view
  }

  definition document {
    relation folder: folder
    relation viewer: user | group#member
    relation banned: user | group#member

    permission view = (viewer + folder->view) - banned
  }
