name: Documents
model: |
  model
    schema 1.1
  type user
  type team
    relations
      define member: [user]
  type shared-doc
    relations
      define owner: [user]
      define viewer: [user, user with expiring, team#member] or owner
  condition expiring(now: timestamp, until: timestamp) {
    now < until
  }
tuples:
  - {user: "user:ann", relation: owner, object: "shared-doc:plan"}
  - {user: "user:bob", relation: member, object: "team:eng"}
  - {user: "team:eng#member", relation: viewer, object: "shared-doc:plan"}
  - {user: "user:cat", relation: viewer, object: "shared-doc:plan", condition: {name: expiring, context: {until: "2031-01-01T00:00:00Z"}}}
tests:
  - name: members view
    check:
      - {user: "user:bob", object: "shared-doc:plan", assertions: {viewer: true, owner: false}}
