-- Its successor also takes the limits of the keys.
DROP FUNCTION IF EXISTS awa.ancestor_with_key(bigint, text[]);
