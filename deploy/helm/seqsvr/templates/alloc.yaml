# AllocSvrs are a StatefulSet because each needs a stable name, its own address and a directory for its counters.
# There is no preStop hook, because SIGTERM drains the node within 20 s.
{{ include "seqsvr.statefulSet" (list . "alloc") }}
