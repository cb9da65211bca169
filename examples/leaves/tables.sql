CREATE TABLE documents (
    id        text PRIMARY KEY,
    folder_id text NOT NULL
);
CREATE INDEX ON documents (folder_id, id);

-- One row for each viewer and each ban. A subject is text such as user:ann or group:staff#member.
CREATE TABLE document_tuples (
    document_id text NOT NULL REFERENCES documents ON DELETE CASCADE,
    relation    text NOT NULL CHECK (relation IN ('viewer', 'banned')),
    subject     text NOT NULL,
    PRIMARY KEY (document_id, relation, subject)
);
CREATE INDEX ON document_tuples (subject, relation, document_id);
