# A multi-tenant SaaS product: organizations with members and nested teams,
# built-in and custom roles, projects with nested folders, documents shared with
# users, teams, guests and by link, suspended members, plans that enable features,
# and support engineers who get access only if the customer allows it. All customers
# share one schema, so a new role, plan or customer is a few tuples, not a schema change.
#
# Permissions have two layers. Private permissions, whose names begin
# with "_", aggregate grants; the application does not check them. Public
# permissions (read, edit, share, ...) then require that the user still
# belongs to the organization, add guests, and exclude the access that a
# suspended member or a frozen organization loses. Because the exclusion
# comes last, it also applies to any access path that you add later.
#
# Key design decisions:
#
#   - A switch is a relation that is on if it has a tuple with user:*. Custom roles have a
#     switch for each action, and plans have one for each feature. A switch gives nobody
#     access by itself, because permissions combine it with "&". An action without a
#     switch, such as transferring the organization, can never be part of a custom role.
#   - "Dan is a reviewer in the project Apollo" connects three things, but a
#     tuple connects only two. A role binding is therefore an object: it has
#     a role and holders, and the project references it through "granted".
#   - A chain of arrows, such as project->organization->suspended, reaches up several levels.
#     This avoids pass-through permissions on each level.
#   - Folders and documents reference their project directly, so a folder only adds access. To
#     move a folder within its project, replace its tuple in "parent".
#   - A quota is a caveat on a switch. The tuple stores the limit, and the check supplies
#     the current count. Two concurrent requests can both be allowed, so enforce an exact
#     limit in your database, too.
#   - A share link is an object whose ID is the hash of the secret in its URL. When a user
#     presents the secret, send link:HASH#opener@user:ID as a contextual tuple with their
#     requests. The user remains the subject, so a suspension also applies to links.
#   - Relations that are foreign keys in your database, such as a document's project, are
#     declared "single" at the end of this file. No write can give an object two customers.
#   - A support engineer can only read. They need an open case, its ticket and a second
#     factor, and must still work for you.
#
# Common mistakes:
#
#   - Checking a building block. "_gives_comment" on a role is allowed for everybody, and
#     "_edit_access" is allowed for a suspended member. Check "comment" or "edit".
#   - Writing a binding without a check. The schema cannot ensure that the role, the project
#     and the team belong to one customer, so the write must check "assign" on the role, "manage"
#     on the project, and "mention" on the team. See docs/guides/conditional-writes.md.
#   - Modeling a share link as user:* with a caveat. Every user's document list would then
#     evaluate the links of all customers.
#   - Keeping a former member's tuples. Deleting their built-in role revokes their
#     access as a member, but their other tuples apply again if they return.
#   - Deleting a customer from the top down. Documents inherit suspensions through their
#     project, so follow the order in docs/model/multi-tenancy.md.
#   - Checking stale data after a suspension. See docs/consistency.md.
#
#   pemba validate examples/saas.yaml    # runs the tests below
#   pemba play examples/saas.yaml        # opens the example in a browser
schema: |-
  use chained_arrows
  use expiration

  /** The plan is not used up. The application sends the current count. */
  caveat within_quota(used int, quota int) {
    used < quota
  }

  /** The engineer works on the ticket for which the customer allowed access, and used a second factor. */
  caveat break_glass(ticket string, working_on string, second_factor bool) {
    working_on == ticket && second_factor
  }

  definition user {}

  /** The vendor. There is only one: platform:main. */
  definition platform {
    relation engineer: user
  }

  /** What a customer pays for. Each feature is a switch: it is on if there is a tuple with user:*. */
  definition plan {
    relation with_roles: user:*
    relation with_links: user:*
    relation with_export: user:*
    relation with_projects: user:* | user:* with within_quota
  }

  /** One customer. */
  definition organization {
    relation platform: platform
    // A trial is a second plan that expires. The normal plan remains.
    relation plan: plan | plan with expiration

    // Built-in roles. They accept no teams, because anybody who can change a team could create admins.
    relation owner: user
    relation admin: user
    relation biller: user
    relation member: user
    // Custom roles that apply to all projects.
    relation granted: role_binding
    // Support engineers whom an admin has allowed to help, for one ticket and a limited time.
    relation support_case: user with break_glass and expiration

    // Restrictions. Suspending user:* locks everybody out, including guests, as when you delete the customer.
    relation suspended: user | user:*
    relation frozen: user:*
    relation links_off: user:*

    permission _manage_access = owner + admin
    permission _edit_access = _manage_access + granted->_edit
    permission _comment_access = _edit_access + granted->_comment
    permission _delete_access = _manage_access + granted->_delete
    permission _export_access = _manage_access + granted->_export
    permission _read_access = _manage_access + granted->_read
    permission _support = support_case & platform->engineer

    // Who cannot change anything.
    permission _closed = suspended + frozen
    permission _share_links = plan->with_links - links_off

    permission belong = (_manage_access + biller + member) - suspended
    permission administer = _manage_access - suspended
    permission pay = (owner + biller) - suspended
    permission transfer = owner - suspended
    permission add_project = ((_manage_access + member) & plan->with_projects) - _closed
    permission define_role = (_manage_access & plan->with_roles) - _closed
  }

  /** A team can contain other teams. Their members are also its members. */
  definition team {
    relation organization: organization
    relation lead: user
    relation member: user | team#member

    // A lead who has left the organization, or is suspended, does not belong to it.
    permission manage = (lead + organization->_manage_access) & organization->belong
    // Who may grant roles to this team.
    permission mention = organization->belong
  }

  /** A role defined by a customer. Each action is a switch: it is on if there is a tuple with user:*. */
  definition role {
    relation organization: organization
    relation can_read: user:*
    relation can_comment: user:*
    relation can_edit: user:*
    relation can_delete: user:*
    relation can_export: user:*

    // What each switch includes: a role that can comment can also read.
    permission _gives_comment = can_comment + can_edit
    permission _gives_read = can_read + _gives_comment + can_delete + can_export

    permission define = organization->define_role
    permission assign = organization->administer
  }

  /** Who has a role. A binding has an effect where a project or an organization has granted it. */
  definition role_binding {
    relation role: role
    relation holder: user | user with expiration | team#member

    permission _read = holder & role->_gives_read
    permission _comment = holder & role->_gives_comment
    permission _edit = holder & role->can_edit
    permission _delete = holder & role->can_delete
    permission _export = holder & role->can_export
  }

  definition project {
    relation organization: organization
    relation manager: user | team#member
    relation contributor: user | team#member
    // organization#belong opens the project to everybody in the organization.
    relation viewer: user | team#member | organization#belong
    relation guest: user with expiration
    relation granted: role_binding

    permission _manage_access = manager + organization->_manage_access
    permission _edit_access = contributor + _manage_access + granted->_edit + organization->_edit_access
    permission _comment_access = _edit_access + granted->_comment + organization->_comment_access
    permission _delete_access = _manage_access + granted->_delete + organization->_delete_access
    permission _export_access = _manage_access + granted->_export + organization->_export_access
    permission _read_access = viewer + _comment_access + granted->_read + organization->_read_access

    // Roles count only for users who belong to the organization. Others can only visit.
    permission _visit = guest + organization->_support

    permission read = ((_read_access & organization->belong) + _visit) - organization->suspended
    permission add_document = (_edit_access & organization->belong) - organization->_closed
    permission manage = (_manage_access & organization->belong) - organization->_closed
    // A customer who does not pay can still export their data.
    permission export = _export_access & organization->belong & organization->plan->with_export
  }

  /** Who is an editor or a viewer of a folder has that role for everything in it. */
  definition folder {
    relation project: project
    // A folder at the top of its project has no parent.
    relation parent: folder
    relation editor: user | team#member
    relation viewer: user | team#member

    permission _edit_access = editor + parent->_edit_access
    permission _read_access = viewer + editor + parent->_read_access

    permission read = (((_read_access + project->_read_access) & project->organization->belong) + project->_visit) - project->organization->suspended
    // Who may rename the folder, and put documents and folders into it.
    permission edit = ((_edit_access + project->_edit_access) & project->organization->belong) - project->organization->_closed
    // Who may share, move and delete the folder.
    permission manage = (project->_manage_access & project->organization->belong) - project->organization->_closed
  }

  /** A share link. Its ID is the SHA-256 hash of its secret. */
  definition link {
    // The user who has presented the secret. Send this as a contextual tuple instead of storing it.
    relation opener: user
  }

  definition document {
    relation project: project
    // A document at the top of its project has no folder.
    relation folder: folder
    relation author: user
    relation editor: user | user with expiration | team#member
    relation viewer: user | user with expiration | team#member | organization#belong
    // Users outside the organization. Their access always expires.
    relation guest_editor: user with expiration
    relation guest_viewer: user with expiration
    relation link: link#opener | link#opener with expiration

    permission _edit_access = author + editor + folder->_edit_access + project->_edit_access
    permission _comment_access = _edit_access + project->_comment_access
    permission _read_access = viewer + _comment_access + folder->_read_access + project->_read_access
    permission _visit = guest_viewer + guest_editor + project->_visit + (link & project->organization->_share_links)

    permission read = ((_read_access & project->organization->belong) + _visit) - project->organization->suspended
    permission comment = ((_comment_access & project->organization->belong) + guest_editor) - project->organization->_closed
    permission edit = ((_edit_access & project->organization->belong) + guest_editor) - project->organization->_closed
    // A guest who may edit cannot share.
    permission share = ((author + project->_manage_access) & project->organization->belong) - project->organization->_closed
    // An author can delete the document while they work in the project.
    permission delete = (((author & project->_edit_access) + project->_delete_access) & project->organization->belong) - project->organization->_closed
  }

relationships: |-
  // The vendor and its plans.
  platform:main#engineer@user:sven
  platform:main#engineer@user:sita
  plan:business#with_roles@user:*
  plan:business#with_links@user:*
  plan:business#with_export@user:*
  plan:business#with_projects@user:*
  plan:free#with_projects@user:*[within_quota:{"quota":3}]

  // acme has a paid plan.
  organization:acme#platform@platform:main
  organization:acme#plan@plan:business
  organization:acme#owner@user:olga
  organization:acme#admin@user:adam
  organization:acme#biller@user:bill
  organization:acme#member@user:emma
  organization:acme#member@user:dan
  organization:acme#member@user:lea
  organization:acme#member@user:rita
  organization:acme#member@user:mona
  organization:acme#member@user:arne
  organization:acme#member@user:wim
  organization:acme#member@user:rolf
  organization:acme#member@user:pam
  organization:acme#member@user:pia
  organization:acme#member@user:sue
  organization:acme#suspended@user:sue

  // Its teams: design is part of product.
  team:acme/product#organization@organization:acme
  team:acme/product#lead@user:lea
  team:acme/product#member@user:lea
  team:acme/product#member@team:acme/design#member
  team:acme/design#organization@organization:acme
  team:acme/design#member@user:dan

  // Custom roles of acme: a reviewer comments, an archivist deletes and exports.
  role:acme/reviewer#organization@organization:acme
  role:acme/reviewer#can_comment@user:*
  role:acme/archivist#organization@organization:acme
  role:acme/archivist#can_delete@user:*
  role:acme/archivist#can_export@user:*
  role:acme/writer#organization@organization:acme
  role:acme/writer#can_edit@user:*
  role:acme/reader#can_read@user:*
  role:acme/cleaner#can_delete@user:*
  role:acme/exporter#can_export@user:*

  // Reviewers of the project apollo: the product team, and rita for a limited time.
  role_binding:acme/1#role@role:acme/reviewer
  role_binding:acme/1#holder@team:acme/product#member
  role_binding:acme/1#holder@user:rita[expiration:2099-01-01T00:00:00Z]
  role_binding:acme/1#holder@user:ralf[expiration:2021-01-01T00:00:00Z]
  project:apollo#granted@role_binding:acme/1
  // An archivist, a writer and a reviewer of all projects.
  role_binding:acme/2#role@role:acme/archivist
  role_binding:acme/2#holder@user:arne
  organization:acme#granted@role_binding:acme/2
  role_binding:acme/3#role@role:acme/writer
  role_binding:acme/3#holder@user:wim
  organization:acme#granted@role_binding:acme/3
  role_binding:acme/4#role@role:acme/reviewer
  role_binding:acme/4#holder@user:rolf
  organization:acme#granted@role_binding:acme/4

  // A project with few users, and one that is open to everybody in acme.
  project:apollo#organization@organization:acme
  project:apollo#manager@user:mona
  project:apollo#contributor@user:emma
  project:apollo#contributor@user:sue
  project:apollo#guest@user:gus[expiration:2099-01-01T00:00:00Z]
  project:apollo#guest@user:gone[expiration:2021-01-01T00:00:00Z]
  project:handbook#organization@organization:acme
  project:handbook#viewer@organization:acme#belong
  project:handbook#contributor@team:acme/design#member
  role_binding:acme/5#role@role:acme/archivist
  role_binding:acme/5#holder@user:pam
  project:handbook#granted@role_binding:acme/5
  role_binding:acme/6#role@role:acme/writer
  role_binding:acme/6#holder@user:pia
  project:handbook#granted@role_binding:acme/6

  // Documents. Three are shared by link, and the link to budget has expired. Real link IDs are longer.
  document:roadmap#project@project:apollo
  document:roadmap#author@user:emma
  document:roadmap#link@link:r7Yq#opener
  document:budget#project@project:apollo
  document:budget#author@user:sue
  document:budget#guest_editor@user:cora[expiration:2099-01-01T00:00:00Z]
  document:budget#guest_viewer@user:finn[expiration:2099-01-01T00:00:00Z]
  document:budget#link@link:b2Kd#opener[expiration:2021-01-01T00:00:00Z]
  document:welcome#project@project:handbook
  document:welcome#author@user:emma
  document:brochure#project@project:handbook
  document:brochure#link@link:p5Wx#opener

  // Folders: drafts is in specs. bill edits specs, and pia sees it.
  folder:specs#project@project:apollo
  folder:specs#editor@user:bill
  folder:specs#viewer@user:pia
  folder:specs#editor@user:sue
  folder:drafts#project@project:apollo
  folder:drafts#parent@folder:specs
  folder:drafts#viewer@user:pam
  document:sketch#project@project:apollo
  document:sketch#folder@folder:drafts

  // lars has left acme, but the other tuples were not deleted.
  team:acme/product#lead@user:lars
  team:acme/product#member@user:lars
  role_binding:acme/5#holder@user:lars
  project:apollo#manager@user:lars
  document:roadmap#author@user:lars
  document:budget#editor@user:lars
  folder:specs#editor@user:lars

  // Support: sven has a case, the case of sita has expired, and stan has one but has left the vendor.
  organization:acme#support_case@user:sven[break_glass:{"ticket":"T-481"}][expiration:2099-01-01T00:00:00Z]
  organization:acme#support_case@user:sita[break_glass:{"ticket":"T-112"}][expiration:2021-01-01T00:00:00Z]
  organization:acme#support_case@user:stan[break_glass:{"ticket":"T-481"}][expiration:2099-01-01T00:00:00Z]

  // birch is on the free plan. Its trial of the business plan has expired.
  organization:birch#platform@platform:main
  organization:birch#plan@plan:free
  organization:birch#plan@plan:business[expiration:2021-01-01T00:00:00Z]
  organization:birch#owner@user:bea
  project:birch/web#organization@organization:birch
  document:birch/ideas#project@project:birch/web
  document:birch/ideas#link@link:i9Zt#opener
  role:birch/tester#organization@organization:birch

  // cedar has a trial, does not allow links, and is frozen. max had every role there.
  organization:cedar#plan@plan:free
  organization:cedar#plan@plan:business[expiration:2099-01-01T00:00:00Z]
  organization:cedar#owner@user:cleo
  organization:cedar#biller@user:boris
  organization:cedar#member@user:carl
  organization:cedar#owner@user:max
  organization:cedar#biller@user:max
  organization:cedar#suspended@user:max
  team:cedar/all#organization@organization:cedar
  team:cedar/all#lead@user:max
  organization:cedar#frozen@user:*
  organization:cedar#links_off@user:*
  project:cedar/ops#organization@organization:cedar
  project:cedar/ops#contributor@user:carl
  folder:cedar/old#project@project:cedar/ops
  document:cedar/runbook#project@project:cedar/ops
  document:cedar/runbook#author@user:carl
  document:cedar/runbook#link@link:c4Mn#opener

  // Assertions cannot have contextual tuples, so these are stored for the tests only.
  // vera has opened every link except the one to roadmap.
  link:p5Wx#opener@user:vera
  link:b2Kd#opener@user:vera
  link:i9Zt#opener@user:vera
  link:c4Mn#opener@user:vera
  link:p5Wx#opener@user:sue

assertions:
  assertTrue:
    # Plans: a feature is on for everybody whose organization has the plan
    - plan:business#with_roles@user:anybody
    - plan:business#with_links@user:anybody
    - plan:business#with_export@user:anybody
    - plan:business#with_projects@user:anybody
    - 'plan:free#with_projects@user:anybody with {"used": 2}'
    - organization:acme#_share_links@user:anybody
    - platform:main#engineer@user:sven
    # Built-in roles
    - organization:acme#belong@user:emma
    - organization:acme#belong@user:bill
    - organization:acme#belong@user:adam
    - organization:acme#administer@user:adam
    - organization:acme#pay@user:bill
    - organization:acme#pay@user:olga
    - organization:acme#transfer@user:olga
    - organization:acme#add_project@user:emma
    - organization:acme#define_role@user:adam
    - organization:cedar#administer@user:cleo
    # The free plan allows a few projects
    - 'organization:birch#add_project@user:bea with {"used": 2}'
    # Collected in the organization: admins, and the custom roles that apply everywhere
    - organization:acme#_manage_access@user:olga
    - organization:acme#_edit_access@user:adam
    - organization:acme#_edit_access@user:wim
    - organization:acme#_comment_access@user:adam
    - organization:acme#_comment_access@user:wim
    - organization:acme#_comment_access@user:rolf
    - organization:acme#_delete_access@user:adam
    - organization:acme#_delete_access@user:arne
    - organization:acme#_export_access@user:adam
    - organization:acme#_export_access@user:arne
    - organization:acme#_read_access@user:arne
    - organization:acme#suspended@user:sue
    - organization:acme#_closed@user:sue
    - organization:cedar#_closed@user:anybody
    # Teams
    - team:acme/product#member@user:dan
    - team:acme/product#manage@user:lea
    - team:acme/product#manage@user:adam
    - team:acme/design#mention@user:emma
    # The switches of a role, and what they include
    - role:acme/reviewer#_gives_comment@user:anybody
    - role:acme/reviewer#_gives_read@user:anybody
    - role:acme/writer#can_edit@user:anybody
    - role:acme/archivist#can_delete@user:anybody
    - role:acme/archivist#can_export@user:anybody
    - role:acme/reader#_gives_read@user:anybody
    - role:acme/cleaner#_gives_read@user:anybody
    - role:acme/exporter#_gives_read@user:anybody
    - role:acme/reviewer#define@user:adam
    - role:acme/reviewer#assign@user:adam
    - role:birch/tester#assign@user:bea
    # A binding: the holders have what the role allows
    - role_binding:acme/1#_read@user:dan
    - role_binding:acme/1#_comment@user:dan
    - role_binding:acme/1#_comment@user:rita
    - role_binding:acme/2#_delete@user:arne
    - role_binding:acme/2#_export@user:arne
    - role_binding:acme/3#_edit@user:wim
    # Collected in the project: its own bindings and those of the organization
    - project:apollo#_manage_access@user:mona
    - project:apollo#_edit_access@user:emma
    - project:handbook#_edit_access@user:pia
    - project:apollo#_comment_access@user:lea
    - project:apollo#_comment_access@user:wim
    - project:apollo#_comment_access@user:rolf
    - project:apollo#_delete_access@user:arne
    - project:handbook#_delete_access@user:pam
    - project:apollo#_export_access@user:arne
    - project:handbook#_export_access@user:pam
    - project:apollo#_visit@user:gus
    - project:handbook#_read_access@user:pam
    # Projects
    - project:apollo#read@user:emma
    - project:apollo#read@user:gus
    - project:apollo#read@user:adam
    - project:apollo#read@user:lea
    - project:handbook#read@user:rita
    - project:handbook#read@user:bill
    - project:apollo#add_document@user:emma
    - project:apollo#add_document@user:wim
    - project:handbook#add_document@user:dan
    - project:apollo#manage@user:mona
    - project:apollo#manage@user:olga
    - project:apollo#export@user:arne
    - project:apollo#export@user:mona
    # A frozen organization can read, pay and export
    - project:cedar/ops#read@user:carl
    - document:cedar/runbook#read@user:carl
    - organization:cedar#pay@user:boris
    - project:cedar/ops#export@user:cleo
    # Documents
    - document:roadmap#_edit_access@user:emma
    - document:roadmap#_comment_access@user:dan
    - document:roadmap#_read_access@user:dan
    - document:roadmap#_visit@user:gus
    - document:roadmap#read@user:emma
    - document:roadmap#read@user:gus
    - document:roadmap#read@user:dan
    - document:welcome#read@user:rita
    - document:budget#read@user:finn
    - document:roadmap#comment@user:dan
    - document:roadmap#comment@user:rita
    - document:welcome#comment@user:rolf
    - document:roadmap#edit@user:emma
    - document:roadmap#edit@user:wim
    - document:budget#edit@user:cora
    - document:welcome#edit@user:dan
    - document:roadmap#share@user:emma
    - document:roadmap#share@user:mona
    - document:roadmap#delete@user:emma
    - document:roadmap#delete@user:arne
    # Folders: a role on a folder applies to everything in it
    - folder:drafts#_edit_access@user:bill
    - folder:drafts#_read_access@user:pia
    - folder:specs#edit@user:bill
    - folder:drafts#edit@user:bill
    - folder:drafts#read@user:bill
    - folder:drafts#read@user:pia
    - document:sketch#edit@user:bill
    - document:sketch#read@user:pia
    - document:sketch#read@user:pam
    # Folders: the project roles apply, too
    - folder:drafts#read@user:dan
    - folder:drafts#read@user:gus
    - folder:drafts#edit@user:emma
    - folder:drafts#manage@user:mona
    # By link
    - document:brochure#read@user:vera
    # Support
    - 'organization:acme#_support@user:sven with {"working_on": "T-481", "second_factor": true}'
    - 'document:roadmap#read@user:sven with {"working_on": "T-481", "second_factor": true}'
  assertCaveated:
    # Plan usage is unknown
    - plan:free#with_projects@user:anybody
    - organization:birch#add_project@user:bea
    # Support, with partial context
    - 'organization:acme#_support@user:sven with {"working_on": "T-481"}'
    - 'project:apollo#_visit@user:sven with {"second_factor": true}'
    - project:apollo#read@user:sven
    - document:welcome#read@user:sven
  assertFalse:
    # Not in the free plan, or above its quota
    - plan:free#with_roles@user:anybody
    - plan:free#with_links@user:anybody
    - plan:free#with_export@user:anybody
    - 'plan:free#with_projects@user:anybody with {"used": 3}'
    - 'organization:birch#add_project@user:bea with {"used": 3}'
    - organization:birch#define_role@user:bea
    - role:birch/tester#define@user:bea
    - project:birch/web#export@user:bea
    - organization:birch#_share_links@user:bea
    - document:birch/ideas#read@user:vera
    # Links are not allowed
    - organization:cedar#_share_links@user:anybody
    - document:cedar/runbook#read@user:vera
    # Built-in roles
    - organization:acme#belong@user:gus
    - organization:acme#administer@user:emma
    - organization:acme#pay@user:adam
    - organization:acme#transfer@user:adam
    - organization:acme#add_project@user:bill
    - organization:acme#define_role@user:emma
    - organization:acme#_manage_access@user:emma
    - organization:acme#_edit_access@user:arne
    - organization:acme#_comment_access@user:arne
    - organization:acme#_delete_access@user:wim
    - organization:acme#_export_access@user:wim
    - organization:acme#_read_access@user:emma
    - organization:acme#suspended@user:emma
    - organization:acme#_closed@user:emma
    # Users of one customer have no access to another's data
    - organization:birch#belong@user:olga
    - project:birch/web#read@user:adam
    - document:roadmap#read@user:bea
    - role:acme/reviewer#assign@user:bea
    # A suspended member has no access, whatever was granted
    - organization:acme#belong@user:sue
    - project:apollo#read@user:sue
    - project:handbook#read@user:sue
    - document:budget#read@user:sue
    - document:budget#share@user:sue
    - organization:cedar#administer@user:max
    - organization:cedar#pay@user:max
    - organization:cedar#transfer@user:max
    - team:cedar/all#manage@user:max
    - project:cedar/ops#export@user:max
    - document:brochure#read@user:sue
    # A former member has no access, whatever was granted
    - team:acme/product#manage@user:lars
    - project:apollo#_visit@user:lars
    - project:apollo#read@user:lars
    - project:apollo#add_document@user:lars
    - project:apollo#manage@user:lars
    - project:apollo#export@user:lars
    - project:handbook#export@user:lars
    - document:budget#_visit@user:lars
    - document:budget#read@user:lars
    - document:budget#comment@user:lars
    - document:budget#edit@user:lars
    - document:roadmap#share@user:lars
    - document:roadmap#delete@user:lars
    # A frozen organization cannot change content
    - organization:cedar#add_project@user:cleo
    - organization:cedar#define_role@user:cleo
    - project:cedar/ops#add_document@user:carl
    - project:cedar/ops#manage@user:cleo
    - document:cedar/runbook#edit@user:carl
    - document:cedar/runbook#comment@user:carl
    - document:cedar/runbook#share@user:carl
    - document:cedar/runbook#delete@user:carl
    # Teams: a team lead does not lead its subteams
    - team:acme/design#manage@user:lea
    - team:acme/design#member@user:lea
    - team:acme/design#mention@user:gus
    # Roles
    - role:acme/reviewer#can_edit@user:anybody
    - role:acme/reviewer#can_delete@user:anybody
    - role:acme/reviewer#can_export@user:anybody
    - role:acme/archivist#_gives_comment@user:anybody
    - role:birch/tester#_gives_read@user:anybody
    - role:acme/reviewer#define@user:lea
    - role:acme/reviewer#assign@user:lea
    # Bindings: not a holder, an expired holder, not included in the role
    - role_binding:acme/1#_read@user:emma
    - role_binding:acme/1#_comment@user:ralf
    - role_binding:acme/1#_edit@user:dan
    - role_binding:acme/1#_delete@user:dan
    - role_binding:acme/1#_export@user:dan
    # A switch covers users, so a team as a subject gets nothing through a role
    - role_binding:acme/1#_comment@team:acme/product#member
    # Projects
    - project:apollo#_manage_access@user:emma
    - project:apollo#_edit_access@user:dan
    - project:apollo#_comment_access@user:gus
    - project:apollo#_delete_access@user:emma
    - project:apollo#_export_access@user:emma
    - project:apollo#_read_access@user:bill
    - project:apollo#read@user:bill
    - project:apollo#read@user:gone
    - project:apollo#read@user:finn
    - project:handbook#read@user:gus
    # A role granted in one project has no effect in another
    - document:welcome#comment@user:lea
    - project:apollo#_delete_access@user:pam
    - project:apollo#_edit_access@user:pia
    - project:apollo#add_document@user:dan
    - project:apollo#manage@user:emma
    - project:apollo#export@user:emma
    # Folders: a role does not apply above or outside the folder
    - folder:drafts#_edit_access@user:pia
    - folder:specs#_read_access@user:pam
    - folder:specs#read@user:pam
    - folder:drafts#edit@user:pia
    - folder:specs#manage@user:bill
    - document:sketch#edit@user:pia
    - document:roadmap#edit@user:bill
    # Folders: a suspended member, a former member, a frozen organization
    - folder:drafts#read@user:sue
    - folder:drafts#read@user:lars
    - folder:drafts#edit@user:lars
    - folder:drafts#manage@user:lars
    - folder:cedar/old#edit@user:carl
    - folder:cedar/old#manage@user:cleo
    # Documents: an archivist can delete but not write
    - document:roadmap#_edit_access@user:gus
    - document:roadmap#_comment_access@user:gus
    - document:roadmap#_read_access@user:finn
    - document:roadmap#comment@user:gus
    - document:roadmap#comment@user:arne
    - document:roadmap#edit@user:dan
    - document:budget#edit@user:finn
    - document:budget#share@user:cora
    - document:roadmap#delete@user:wim
    - document:budget#delete@user:cora
    # An author who does not work in the project
    - document:welcome#delete@user:emma
    # A link that was not opened, and one that has expired
    - document:roadmap#read@user:vera
    - document:budget#read@user:vera
    # A link that only other users have opened
    - document:brochure#read@user:finn
    # A link only allows reading
    - document:brochure#comment@user:vera
    # Support: wrong ticket, no second factor, expired case, former engineer, more than reading, another customer
    - 'document:roadmap#read@user:sven with {"working_on": "T-999", "second_factor": true}'
    - 'document:roadmap#read@user:sven with {"working_on": "T-481", "second_factor": false}'
    - 'document:roadmap#read@user:sita with {"working_on": "T-112", "second_factor": true}'
    - 'document:roadmap#read@user:stan with {"working_on": "T-481", "second_factor": true}'
    - platform:main#engineer@user:stan
    - organization:acme#_support@user:stan
    - 'document:roadmap#edit@user:sven with {"working_on": "T-481", "second_factor": true}'
    - 'project:birch/web#read@user:sven with {"working_on": "T-481", "second_factor": true}'

validation:
  # The subjects of a permission, and the relations through which they have it.
  organization:acme#transfer:
    - "[user:olga] is <organization:acme#owner>"
  role_binding:acme/1#_comment:
    - "[user:dan] is <team:acme/design#member>"
    - "[user:lars] is <team:acme/product#member>"
    - "[user:lea] is <team:acme/product#member>"
    - "[user:rita] is <role_binding:acme/1#holder>"
  organization:acme#_read_access:
    - "[user:adam] is <organization:acme#admin>"
    - "[user:arne] is <role_binding:acme/2#holder>"
    - "[user:olga] is <organization:acme#owner>"
    - "[user:rolf] is <role_binding:acme/4#holder>"
    - "[user:wim] is <role_binding:acme/3#holder>"
  project:apollo#read:
    - "[user:adam] is <organization:acme#admin>"
    - "[user:arne] is <organization:acme#member>/<role_binding:acme/2#holder>"
    - "[user:dan] is <organization:acme#member>/<team:acme/design#member>"
    - "[user:emma] is <organization:acme#member>/<project:apollo#contributor>"
    - "[user:gus] is <project:apollo#guest>"
    - "[user:lea] is <organization:acme#member>/<team:acme/product#member>"
    - "[user:mona] is <organization:acme#member>/<project:apollo#manager>"
    - "[user:olga] is <organization:acme#owner>"
    - "[user:rita] is <organization:acme#member>/<role_binding:acme/1#holder>"
    - "[user:sven[...]] is <organization:acme#support_case>/<platform:main#engineer>"
    - "[user:rolf] is <organization:acme#member>/<role_binding:acme/4#holder>"
    - "[user:wim] is <organization:acme#member>/<role_binding:acme/3#holder>"
  document:roadmap#delete:
    - "[user:adam] is <organization:acme#admin>"
    - "[user:arne] is <organization:acme#member>/<role_binding:acme/2#holder>"
    - "[user:emma] is <document:roadmap#author>/<organization:acme#member>/<project:apollo#contributor>"
    - "[user:mona] is <organization:acme#member>/<project:apollo#manager>"
    - "[user:olga] is <organization:acme#owner>"
  # Open to the whole organization.
  document:welcome#read:
    - "[user:adam] is <organization:acme#admin>"
    - "[user:arne] is <organization:acme#member>/<role_binding:acme/2#holder>"
    - "[user:bill] is <organization:acme#biller>"
    - "[user:dan] is <organization:acme#member>/<team:acme/design#member>"
    - "[user:emma] is <document:welcome#author>/<organization:acme#member>"
    - "[user:lea] is <organization:acme#member>"
    - "[user:mona] is <organization:acme#member>"
    - "[user:olga] is <organization:acme#owner>"
    - "[user:pam] is <organization:acme#member>/<role_binding:acme/5#holder>"
    - "[user:pia] is <organization:acme#member>/<role_binding:acme/6#holder>"
    - "[user:rita] is <organization:acme#member>"
    - "[user:rolf] is <organization:acme#member>/<role_binding:acme/4#holder>"
    - "[user:sven[...]] is <organization:acme#support_case>/<platform:main#engineer>"
    - "[user:wim] is <organization:acme#member>/<role_binding:acme/3#holder>"
  # Links are not allowed, so the link's tuple grants no access.
  document:cedar/runbook#read:
    - "[user:carl] is <document:cedar/runbook#author>/<organization:cedar#member>/<project:cedar/ops#contributor>"
    - "[user:cleo] is <organization:cedar#owner>"

# An object has at most one tuple in each of these relations.
single:
  - organization#platform
  - team#organization
  - role#organization
  - role_binding#role
  - project#organization
  - folder#parent
  - folder#project
  - document#project
  - document#folder

# No write can move a folder into itself, or into a folder below it.
acyclic:
  - folder#parent

# Rules that must hold for every possible set of tuples.
never:
  # A suspended member loses everything
  - organization: (belong + administer + pay + transfer + add_project + define_role) & suspended
  - project: (read + add_document + manage) & organization->suspended
  - folder: (read + edit + manage) & project->organization->suspended
  - document: read & project->organization->suspended
  # Nothing changes in a frozen organization
  - organization: (add_project + define_role) & frozen
  - project: (add_document + manage) & organization->frozen
  - folder: (edit + manage) & project->organization->frozen
  - document: (comment + edit + share + delete) & project->organization->_closed
  # Edit implies comment, and comment implies read
  - document: edit - comment
  - document: comment - read
  # Being a guest or a support engineer alone is never enough to change or share
  - document: edit + comment + share + delete for project#guest, document#guest_viewer
  - document: share + delete for document#guest_editor
  - document: edit + comment + share + delete for organization#support_case, platform#engineer
  # A link only allows reading
  - document: edit + comment + share + delete for link#opener
