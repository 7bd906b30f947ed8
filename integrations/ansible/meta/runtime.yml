---
requires_ansible: ">=2.19.0"
action_groups:
  api:
    - access_key
    - backup_schedule
    - bucket
    - disk
    - service_class
    - share
    - snapshot_schedule
    - tenant
