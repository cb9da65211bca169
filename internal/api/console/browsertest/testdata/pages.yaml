schema: |-
  use expiration

  caveat from_office(ip ipaddress, office string) {
    ip.in_cidr(office)
  }

  definition user {}

  definition workspace {
    relation member: user | user with expiration
    relation admin: user
  }

  definition page {
    relation workspace: workspace
    relation parent: page
    relation reader: user | user:* | user with from_office | workspace#member
    relation editor: user
    relation restricted: user:* | user

    permission read = reader + editor + parent->read + workspace->admin
    permission view = read - restricted
    permission edit = editor + workspace->admin
  }

relationships: |-
  workspace:acme#member@user:emma
  workspace:acme#member@user:ben
  workspace:acme#member@user:gone[expiration:2021-01-01T00:00:00Z]
  workspace:acme#admin@user:ada
  page:home#workspace@workspace:acme
  page:home#reader@workspace:acme#member
  page:salaries#parent@page:home
  page:salaries#restricted@user:*
  page:plan#parent@page:home
  page:plan#reader@user:carl[from_office:{"office":"10.0.0.0/8"}]
  page:news#reader@user:*
  page:news#restricted@user:mallory
  page:1#parent@page:news
  page:2#parent@page:1
  page:3#parent@page:2
  page:4#parent@page:3
  page:5#parent@page:4
  page:6#parent@page:5
  page:7#parent@page:6
  page:8#parent@page:7
  page:9#parent@page:8
