# A store's identity and data belong to its ordinal. Raising `replicas` does not add a member:
# see docs/operations/kubernetes.md.
# A deleted pod resumes from its volume. If the volume is lost, the store must join as a new member.
{{ include "seqsvr.statefulSet" (list . "store") }}
