-- Hold one kind with each rule.
-- params: rules
select awa.create_rule('hold', '{}', jsonb_build_object('kind', 'kind-' || n))
  from generate_series(3, %(rules)s::int + 2) n
