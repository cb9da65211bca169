schema: |-
  definition user {}
  definition doc {
    relation viewer: user
    relation banned: user
    permission view = viewer - banned
  }
