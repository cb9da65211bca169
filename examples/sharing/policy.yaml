schema: |-
  definition user {}

  caveat from_network(address ipaddress, network string) {
    address.in_cidr(network)
  }

  caveat second_factor(has_second_factor bool) {
    has_second_factor
  }

  definition document {
    relation owner: user
    relation reader: user | user with from_network | user with second_factor

    permission share = owner
    permission view = share + reader
  }

relationships: |-
  document:plan#owner@user:ann
  document:menu#reader@user:ben[from_network:{"network": "127.0.0.0/8"}]
  document:prices#reader@user:ben[from_network:{"network": "10.0.0.0/8"}]
  document:salaries#reader@user:ben[second_factor]

assertions:
  assertTrue:
    - document:plan#share@user:ann
    - 'document:menu#view@user:ben with {"address": "127.0.0.1"}'
  assertCaveated:
    - document:salaries#view@user:ben
  assertFalse:
    - document:plan#view@user:ben
    - 'document:prices#view@user:ben with {"address": "127.0.0.1"}'

never:
  - document: share - view # whoever may share may view
  - document: share for document#reader # a reader cannot share
