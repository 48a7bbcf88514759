{{/* The StatefulSet's template of a pod. */}}
{{- define "zkd.pod" -}}
{{- $global := .Values.global | default dict -}}
{{- $selector := include "zkd.selector" . -}}
{{- $secrets := include "zkd.secrets" . | fromYaml -}}
{{- /* Not in values.yaml, where Helm would merge this limit with a user's higher request. */ -}}
{{- $resources := .Values.resources | default (fromYaml "{requests: {cpu: '1', memory: 1Gi}, limits: {memory: 1Gi}}") -}}
metadata:
  labels: {{- tpl (merge (fromYaml $selector) .Values.podLabels .Values.commonLabels | toYaml) . | nindent 4 }}
  {{- $annotations := dict "kubectl.kubernetes.io/default-container" "zkd" "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes" "tmp" }}
  annotations: {{- tpl (merge (dict) .Values.podAnnotations $annotations | toYaml) . | nindent 4 }}
spec:
  automountServiceAccountToken: false
  enableServiceLinks: false
  terminationGracePeriodSeconds: 30
  serviceAccountName: {{ .Values.serviceAccount.name | default "default" }}
  {{- with concat ($global.imagePullSecrets | default list) .Values.image.pullSecrets }}
  imagePullSecrets:
    {{- range . }}
    - {{ kindIs "string" . | ternary (dict "name" .) . | toYaml }}
    {{- end }}
  {{- end }}
  {{- range $field, $value := pick .Values "affinity" "nodeSelector" "tolerations" "topologySpreadConstraints" "priorityClassName" }}
  {{- if $value }}
  {{- tpl (dict $field $value | toYaml) $ | nindent 2 }}
  {{- end }}
  {{- end }}
  {{- if and .Values.podAntiAffinityPreset (not .Values.affinity) }}
  {{- $preferred := list "topology.kubernetes.io/zone" }}
  affinity:
    podAntiAffinity:
      {{- if eq .Values.podAntiAffinityPreset "hard" }}
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {{- $selector | nindent 14 }}
      {{- else }}
      {{- $preferred = append $preferred "kubernetes.io/hostname" }}
      {{- end }}
      preferredDuringSchedulingIgnoredDuringExecution:
        {{- range $preferred }}
        - weight: 100
          podAffinityTerm:
            topologyKey: {{ . }}
            labelSelector:
              matchLabels: {{- $selector | nindent 16 }}
        {{- end }}
  {{- end }}
  {{- if .Values.podSecurityContext.enabled }}
  securityContext: {{- include "zkd.securityContext" (dict "root" . "context" .Values.podSecurityContext) | nindent 4 }}
  {{- end }}
  initContainers:
    {{- if (.Values.volumePermissions).enabled }}
    {{- $user := dict "runAsUser" 1000 "runAsGroup" 1000 }}
    {{- range list .Values.podSecurityContext .Values.containerSecurityContext }}
    {{- if .enabled }}{{ $user = mergeOverwrite $user (pick . "runAsUser" "runAsGroup") }}{{ end }}
    {{- end }}
    - name: volume-permissions
      command: [chown, -R, -h, "{{ int $user.runAsUser }}:{{ int $user.runAsGroup }}", /data]
      {{- include "zkd.image" . | nindent 6 }}
      securityContext:
        runAsUser: 0
        runAsNonRoot: false
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL], add: [CHOWN, DAC_OVERRIDE]}
      volumeMounts: [{name: data, mountPath: /data}]
      resources: {{- toYaml $resources | nindent 8 }}
    {{- end }}
    {{- if $secrets }}
    - name: first-credentials
      command: [python3, -u, /scripts/credentials.py]
      {{- include "zkd.credentials" . | nindent 6 }}
    {{- end }}
    - name: volume
      command: [python3, -u, /scripts/volume.py]
      {{- include "zkd.container" . | nindent 6 }}
      env:
        {{- include "zkd.env" (dict "root" . "path" .Values.restore.from) | nindent 8 }}
        {{- if .Values.restore.from }}
        {{- include "zkd.s3" . | nindent 8 }}
        - {name: STORE, value: "restore.from is {{ .Values.restore.from }} at {{ .Values.s3.endpoint }}"}
        - {name: RESTORE_AT, value: {{ quote .Values.restore.at }}}
        - {name: RESTORE_FROM, value: {{ quote .Values.restore.from }}}
        - {name: BACKUP_TO, value: {{ ternary .Values.backup.to "" .Values.backup.enabled | quote }}}
        {{- end }}
        {{- if .Values.persistence.importBitnami }}
        - {name: IMPORT_BITNAMI, value: "true"}
        {{- end }}
      resources: {{- toYaml $resources | nindent 8 }}
  containers:
    - name: zkd
      # Pod 0 is server 1.
      command: [python3, -u, /scripts/start.py]
      args: [zkd, container, run, --id-from-hostname]
      {{- include "zkd.container" . | nindent 6 }}
      env:
        {{- include "zkd.env" (dict "root" . "path" (ternary .Values.backup.to "" .Values.backup.enabled)) | nindent 8 }}
        {{- with .Values.restore.from }}
        - {name: RESTORE_FROM, value: {{ quote . }}}
        {{- end }}
      resources: {{- toYaml $resources | nindent 8 }}
      ports:
        {{- range $name, $port := include "zkd.clientPorts" . | fromYaml }}
        - {name: {{ $name }}, containerPort: {{ $port }}}
        {{- end }}
        - {name: follower, containerPort: 2888}
        - {name: election, containerPort: 3888}
        {{- if .Values.metrics.enabled }}
        - {name: metrics, containerPort: {{ .Values.metrics.containerPort }}}
        {{- end }}
      # The probes use exec instead of httpGet, so that the admin server stays on the pod's loopback.
      # A member without a quorum is alive: a restart would not help it.
      # Under a CPU limit, a server may answer late. zkd itself restarts a process that hangs.
      startupProbe:
        exec: {command: [bash, /scripts/probe.sh, --liveness]}
        periodSeconds: 5
        timeoutSeconds: 20
        failureThreshold: 120
      livenessProbe:
        exec: {command: [bash, /scripts/probe.sh, --liveness, --or-busy]}
        periodSeconds: 20
        timeoutSeconds: 20
        failureThreshold: 6
      readinessProbe:
        exec: {command: [bash, /scripts/probe.sh]}
        {{- /* Members that still run Java cache a replaced pod's address for 30 s. Older versions
        of Kubernetes ignore minReadySeconds in an update with the policy Parallel. */}}
        {{- if and .Values.persistence.importBitnami (gt (int .Values.replicaCount) 1) }}
        initialDelaySeconds: 45
        {{- end }}
        periodSeconds: 10
        timeoutSeconds: 20
        failureThreshold: 2
    {{- if $secrets }}
    - name: credentials
      command: [python3, -u, /scripts/credentials.py, --follow]
      {{- include "zkd.credentials" . | nindent 6 }}
    {{- end }}
    {{- if .Values.backup.enabled }}
    - name: backup
      command: [bash, /scripts/backup.sh, {{ quote .Values.backup.verifyDays }}]
      {{- include "zkd.container" . | nindent 6 }}
      env:
        {{- include "zkd.s3" . | nindent 8 }}
        - {name: STORE, value: "backup.to is {{ .Values.backup.to }} at {{ .Values.s3.endpoint }}"}
        {{- with .Values.extraEnvVars }}
        {{- tpl (toYaml .) $ | nindent 8 }}
        {{- end }}
      resources: {{- toYaml .Values.backup.resources | nindent 8 }}
    {{- end }}
  volumes:
    - {name: scripts, configMap: {name: {{ include "zkd.fullname" . }}-files}}
    - {name: tmp, {{ include "zkd.emptyDir" . }}}
    {{- if $secrets }}
    - {name: credentials, emptyDir: {medium: Memory, sizeLimit: 16Mi}}
    - name: secrets
      projected:
        defaultMode: 288  # 0440
        sources:
          {{- range $directory, $secret := $secrets }}
          - secret:
              name: {{ quote $secret.name }}
              items:
                {{- range $secret.keys }}
                - {key: {{ . }}, path: {{ $directory }}/{{ . }}}
                {{- end }}
          {{- end }}
    {{- end }}
    {{- with .Values.extraVolumes }}
    {{- tpl (toYaml .) $ | nindent 4 }}
    {{- end }}
    {{- if not .Values.persistence.enabled }}
    - {name: data, {{ include "zkd.emptyDir" . }}}
    {{- end }}
{{- end }}
