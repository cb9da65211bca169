CREATE TABLE documents (
  id        bigint PRIMARY KEY,
  title     varchar(200) NOT NULL,
  folder_id bigint,
  private   boolean NOT NULL
);
CREATE INDEX documents_by_title ON documents (title, id);
CREATE INDEX documents_by_folder ON documents (folder_id);

-- A query that follows a link uses the documents table twice.
CREATE TABLE links (
  source_id bigint REFERENCES documents (id),
  target_id bigint REFERENCES documents (id),
  PRIMARY KEY (source_id, target_id)
);

-- The recipes do not map this join table, because it would make PostgreSQL scan all documents.
CREATE TABLE shares (
  team        varchar(200),
  document_id bigint REFERENCES documents (id),
  PRIMARY KEY (team, document_id)
);
