name: shop
relations:
  team#member@user:
    query: |
      SELECT m.team_id AS object, m.user_id AS subject
      FROM memberships m JOIN users u ON u.id = m.user_id WHERE NOT u.disabled
    tables:
      memberships: {object: team_id}
      users: {subject: id}
  team#admin@user:
    query: |
      SELECT m.team_id AS object, m.user_id AS subject
      FROM memberships m JOIN users u ON u.id = m.user_id WHERE m.is_admin AND NOT u.disabled
    tables:
      memberships: {object: team_id}
      users: {subject: id}
  document#team@team:
    query: SELECT id AS object, team_id AS subject FROM documents
    tables:
      documents: {object: id}
  document#banned@user:
    query: SELECT document_id AS object, user_id AS subject FROM bans
    tables:
      bans: {object: document_id}
