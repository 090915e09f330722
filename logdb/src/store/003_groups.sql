-- A row of a part can stand for further lines of its kind. They are in the table groups_N, which the program makes for each part.
-- Older programs would not see those lines, so they must refuse the store.
SELECT 1;
