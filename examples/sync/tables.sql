-- The application's tables, with a few rows. They contain nothing for pemba.

CREATE TABLE users (
    id       text PRIMARY KEY,
    disabled boolean NOT NULL DEFAULT false
);

CREATE TABLE memberships (
    team_id  text NOT NULL,
    user_id  text NOT NULL REFERENCES users ON DELETE CASCADE,
    is_admin boolean NOT NULL DEFAULT false,
    PRIMARY KEY (team_id, user_id)
);
CREATE INDEX ON memberships (user_id);

CREATE TABLE documents (
    id      text PRIMARY KEY,
    team_id text NOT NULL,
    body    text NOT NULL
);

CREATE TABLE bans (
    document_id text NOT NULL REFERENCES documents ON DELETE CASCADE,
    user_id     text NOT NULL REFERENCES users ON DELETE CASCADE,
    PRIMARY KEY (document_id, user_id)
);

INSERT INTO users (id) VALUES ('ann'), ('ben'), ('eve');
INSERT INTO memberships VALUES ('sales', 'ann', true), ('sales', 'eve', false);
INSERT INTO documents VALUES ('prices', 'sales', 'Tents cost 120.');
INSERT INTO bans VALUES ('prices', 'eve');
