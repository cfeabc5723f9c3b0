-- Lists of values or job ids that filters refer to by name. See docs/adr/0057-lists.md.

CREATE TABLE awa.lists (
    name    text COLLATE "C" PRIMARY KEY,  -- from awa.list_name
    path    text NOT NULL,  -- of the argument; empty for job ids
    used_at timestamptz NOT NULL DEFAULT now()
);

-- Without a foreign key, whose check would take longer than the insert. A trigger deletes the
-- values with their list.
CREATE TABLE awa.list_values (
    list  text COLLATE "C" NOT NULL,
    value text COLLATE "C" NOT NULL,
    PRIMARY KEY (list, value)
);

-- The values or ids of an operation's list for which its scan found no job to change. A trigger
-- deletes them with the operation's filter.
CREATE TABLE awa.unmatched_values (
    operation_id uuid NOT NULL,
    value        text COLLATE "C" NOT NULL,
    has_job      boolean NOT NULL DEFAULT false,  -- one that the operation doesn't change
    PRIMARY KEY (operation_id, value)
);
