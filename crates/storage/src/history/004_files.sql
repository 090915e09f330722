-- The stored files that ended jobs name, as inputs or in their results.
CREATE TABLE files (
    sum BLOB NOT NULL,
    ended INTEGER NOT NULL,
    ord INTEGER NOT NULL,
    bytes INTEGER NOT NULL,
    PRIMARY KEY (sum, ended)
) WITHOUT ROWID;
CREATE INDEX files_by_end ON files (ended);
