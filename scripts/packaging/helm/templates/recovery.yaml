# The state of the script `recover`, which the pods mount at /recovery. The chart sets no key, so that no upgrade or
# rollback changes one. An empty key counts as absent.
#
#   stopped      unplanned, planned or applying: new pods of nodes and balancers wait
#   unfinished   strays, import, restore or filled: the new cluster runs, and new pods of balancers wait
#   survivors    the pods of the plan
#   options      the options of marline recover for the plan
#   generation   the time of the last recovery or restore; a volume with an earlier one is that of a former member
#   plans        the generations of the plans since the last finish; the volumes have them as /data/reports-GENERATION
#   seed         a survivor, if none of the first three pods is one
#   cluster-id   the only cluster that balancers and backups use
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "marline.name" . }}-recovery
  labels: {{ include "marline.labels" (list . "node") }}
