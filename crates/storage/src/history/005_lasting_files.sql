-- Whether the job keeps the file as long as it is kept itself.
ALTER TABLE files ADD COLUMN is_lasting INTEGER NOT NULL DEFAULT 0;
