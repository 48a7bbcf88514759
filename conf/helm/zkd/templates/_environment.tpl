{{/* The keys of zoo.cfg that follow from other values than zooCfg. */}}
{{- define "zkd.keys" -}}
# A pod starts before its name resolves to its address.
quorumListenOnAllIPs: true
# start.py overrides this for the pod that founds the ensemble.
ensemble.join: true
# Istio's proxy passes on the connections of other pods from 127.0.0.6.
4lw.loopback.networks: 127.0.0.1/32,::1/128
{{- if not .Values.persistence.enabled }}
# The server sees the node's disk, and not the size limit of its emptyDir.
snapshot.keep.hourly: 1
snapshot.keep.daily: 0
snapshot.keep.weekly: 0
{{- end }}
{{- range $key, $value := pick .Values "tickTime" "initLimit" "syncLimit" "maxClientCnxns" "maxSessionTimeout" "snapCount" "preAllocSize" }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- range $key, $value := .Values.autopurge }}
autopurge.{{ $key }}: {{ toJson $value }}
{{- end }}
{{- with .Values.fourlwCommandsWhitelist }}
4lw.commands.whitelist: {{ nospace . | quote }}
4lw.loopback.whitelist: srvr,mntr,ruok,isro,conf,stat,dirs,envi,hash,lead,wchs
{{- end }}
{{- if .Values.metrics.enabled }}
metricsProvider.className: prometheus
metricsProvider.httpPort: {{ .Values.metrics.containerPort }}
{{- end }}
{{- if .Values.tls.client.enabled }}
secureClientPort: 3181
ssl.keyStore.location: /credentials/tls-client.pem
ssl.clientAuth: {{ .Values.tls.client.auth }}
{{- if ne .Values.tls.client.auth "none" }}
ssl.trustStore.location: /secrets/tls-client/ca.crt
{{- end }}
{{- end }}
{{- if .Values.tls.quorum.enabled }}
sslQuorum: true
ssl.quorum.keyStore.location: /credentials/tls-quorum.pem
ssl.quorum.trustStore.location: /secrets/tls-quorum/ca.crt
{{- end }}
{{- if or .Values.auth.client.enabled .Values.auth.quorum.enabled }}
sasl.users: /credentials/users.yaml
{{- end }}
{{- if .Values.auth.client.enabled }}
sessionRequireClientSASLAuth: true
{{- end }}
{{- if .Values.auth.quorum.enabled }}
quorum.auth.enableSasl: true
quorum.auth.learnerRequireSasl: true
quorum.auth.serverRequireSasl: true
{{- end }}
{{- if .Values.auth.sessionKeySecret }}
session.key: /secrets/session/session.key
{{- end }}
{{- end }}

{{/* The keys for the backup at a path of the object store. Takes root and path. */}}
{{- define "zkd.backupKeys" -}}
{{- with .path }}
{{- $path := trimSuffix "/" . }}
backup.put: rclone --s3-no-check-bucket rcat store:{{ $path }}/{name}
backup.get: rclone cat store:{{ $path }}/{name}
backup.list: rclone --low-level-retries 2 lsf store:{{ $path }}
backup.delete: rclone --low-level-retries 2 deletefile store:{{ $path }}/{name}
backup.name: s3-{{ print $.root.Values.s3.endpoint "/" $path | sha256sum | trunc 12 }}
backup.follow.interval: {{ $.root.Values.backup.interval }}
{{- end }}
{{- end }}

{{/* The variables from which zkd writes /data/zoo.cfg. Takes root, and the path of a backup or "". */}}
{{- define "zkd.env" -}}
{{- $values := .root.Values -}}
{{- $name := include "zkd.fullname" .root -}}
{{- $keys := print (include "zkd.keys" .root) (include "zkd.backupKeys" .) | fromYaml -}}
{{- range $key, $value := $values.zooCfg }}
{{- $_ := set $keys $key $value }}
{{- end -}}
- name: NAMESPACE
  valueFrom:
    fieldRef: {fieldPath: metadata.namespace}
{{- with $values.extraEnvVars }}
{{ tpl (toYaml .) $.root }}
{{- end }}
- name: ZOO_SERVERS
  value: >-
    {{- range until (int $values.replicaCount) }}
    server.{{ add1 . }}={{ $name }}-{{ . }}.{{ $name }}-headless.$(NAMESPACE).svc.{{ $values.clusterDomain }}:2888:3888{{ if not $values.service.disableBaseClientPort }};2181{{ end }}
    {{- end }}
- {name: ZOO_DATA_LOG_DIR, value: /data}
{{- with $values.jvmFlags }}
- {name: JVMFLAGS, value: {{ quote . }}}
{{- end }}
{{- /* ZOO_CFG_EXTRA is split at spaces, so a value that may have some gets its own variable. */}}
{{- $words := list }}
{{- range $key, $value := $keys }}
{{- $text := kindIs "string" $value | ternary $value (toJson $value) }}
{{- if and (regexMatch `\s|\$\(` $text) (not (contains "_" $key)) }}
- {name: ZOO_CFG_{{ replace "." "_" $key }}, value: {{ quote $text }}}
{{- else }}
{{- $words = append $words (print $key "=" $text) }}
{{- end }}
{{- end }}
- name: ZOO_CFG_EXTRA
  value: >- {{- join "\n" $words | nindent 4 }}
{{- end }}

{{/* The variables that define rclone's remote "store". */}}
{{- define "zkd.s3" -}}
{{- $s3 := .Values.s3 -}}
- {name: RCLONE_CONFIG, value: /dev/null}
- {name: RCLONE_CONFIG_STORE_TYPE, value: s3}
- {name: RCLONE_CONFIG_STORE_PROVIDER, value: {{ quote $s3.provider }}}
- {name: RCLONE_CONFIG_STORE_ENDPOINT, value: {{ required "s3.endpoint is required" $s3.endpoint | quote }}}
- {name: RCLONE_CONFIG_STORE_REGION, value: {{ quote $s3.region }}}
- {name: AWS_EC2_METADATA_DISABLED, value: "true"}
{{- range list "ACCESS_KEY_ID" "SECRET_ACCESS_KEY" }}
- name: RCLONE_CONFIG_STORE_{{ . }}
  valueFrom:
    secretKeyRef: {name: {{ tpl (required "s3.existingSecret is required" $s3.existingSecret) $ | quote }}, key: AWS_{{ . }}}
{{- end }}
{{- end }}
