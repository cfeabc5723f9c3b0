-- The check for misspelt exclusions no longer uses these.
DROP FUNCTION IF EXISTS
    awa.name_digits(text),
    awa.refuse_similar_name(jsonb, text, text),
    awa.refuse_similar_value(jsonb, text, text[]),
    awa.similar_values(text, text[]);
