-- params: kind, n, queue
select awa.enqueue(%(kind)s, json_build_object('n', %(n)s::int), %(queue)s)
