{{- include "zkd.checkValues" . -}}
{{- include "zkd.checkCluster" . -}}
{{- $global := .Values.global | default dict -}}
{{- $selector := include "zkd.selector" . -}}
{{- $secrets := include "zkd.secrets" . | fromYaml -}}
{{- /* Not in values.yaml, where Helm would merge this limit with a user's higher request. */ -}}
{{- $resources := .Values.resources | default (fromYaml "{requests: {cpu: '1', memory: 1Gi}, limits: {memory: 1Gi}}") -}}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "zkd.metadata" (dict "root" . "annotations" (dict "zkd/members" (toString .Values.replicaCount))) | nindent 2 }}
spec:
  serviceName: {{ include "zkd.fullname" . }}-headless
  replicas: {{ .Values.replicaCount }}
  # The first pod cannot become ready without the others.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  {{- /* Members that still run Java cache a replaced pod's address for 30 s. */}}
  minReadySeconds: {{ ternary 45 10 .Values.persistence.importBitnami }}
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- tpl (merge (fromYaml $selector) .Values.podLabels .Values.commonLabels | toYaml) . | nindent 8 }}
      {{- $annotations := dict "kubectl.kubernetes.io/default-container" "zkd" "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes" "tmp" }}
      annotations: {{- tpl (merge (dict) .Values.podAnnotations $annotations | toYaml) . | nindent 8 }}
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
      {{- tpl (dict $field $value | toYaml) $ | nindent 6 }}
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
                matchLabels: {{- $selector | nindent 18 }}
          {{- else }}
          {{- $preferred = append $preferred "kubernetes.io/hostname" }}
          {{- end }}
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range $preferred }}
            - weight: 100
              podAffinityTerm:
                topologyKey: {{ . }}
                labelSelector:
                  matchLabels: {{- $selector | nindent 20 }}
            {{- end }}
      {{- end }}
      {{- if .Values.podSecurityContext.enabled }}
      securityContext: {{- omit .Values.podSecurityContext "enabled" | toYaml | nindent 8 }}
      {{- end }}
      initContainers:
        {{- if $secrets }}
        - name: first-credentials
          command: [python3, -u, /scripts/credentials.py]
          {{- include "zkd.credentials" . | nindent 10 }}
        {{- end }}
        - name: volume
          command: [python3, -u, /scripts/volume.py]
          {{- include "zkd.container" . | nindent 10 }}
          env:
            {{- include "zkd.env" (dict "root" . "path" .Values.restore.from) | nindent 12 }}
            {{- if .Values.restore.from }}
            {{- include "zkd.s3" . | nindent 12 }}
            - {name: STORE, value: "restore.from is {{ .Values.restore.from }} at {{ .Values.s3.endpoint }}"}
            - {name: RESTORE_AT, value: {{ quote .Values.restore.at }}}
            {{- end }}
            {{- if .Values.persistence.importBitnami }}
            - {name: IMPORT_BITNAMI, value: "true"}
            {{- end }}
          resources: {{- toYaml $resources | nindent 12 }}
      containers:
        - name: zkd
          # Pod 0 is server 1.
          command: [zkd, container, run, --id-from-hostname]
          {{- include "zkd.container" . | nindent 10 }}
          env: {{- include "zkd.env" (dict "root" . "path" (ternary .Values.backup.to "" .Values.backup.enabled)) | nindent 12 }}
          resources: {{- toYaml $resources | nindent 12 }}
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
          # The process that answers has a low priority, so it may be busy. zkd restarts it if it hangs.
          startupProbe:
            exec: {command: [bash, /scripts/probe.sh, --liveness]}
            periodSeconds: 5
            timeoutSeconds: 10
            failureThreshold: 120
          livenessProbe:
            exec: {command: [bash, /scripts/probe.sh, --liveness, --or-busy]}
            periodSeconds: 20
            timeoutSeconds: 20
            failureThreshold: 6
          readinessProbe:
            exec: {command: [bash, /scripts/probe.sh]}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 2
        {{- if $secrets }}
        - name: credentials
          command: [python3, -u, /scripts/credentials.py, --follow]
          {{- include "zkd.credentials" . | nindent 10 }}
        {{- end }}
        {{- if .Values.backup.enabled }}
        - name: backup
          command: [bash, /scripts/backup.sh, {{ quote .Values.backup.verifyDays }}]
          {{- include "zkd.container" . | nindent 10 }}
          env:
            {{- include "zkd.s3" . | nindent 12 }}
            - {name: STORE, value: "backup.to is {{ .Values.backup.to }} at {{ .Values.s3.endpoint }}"}
            {{- with .Values.extraEnvVars }}
            {{- tpl (toYaml .) $ | nindent 12 }}
            {{- end }}
          resources: {{- toYaml .Values.backup.resources | nindent 12 }}
        {{- end }}
      volumes:
        - {name: scripts, configMap: {name: {{ include "zkd.fullname" . }}-files}}
        {{- /* The volumes on disk have no sizeLimit. The kubelet enforces one by eviction, which
        would hit all members together, because they hold the same tree. */}}
        - {name: tmp, emptyDir: {}}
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
        {{- tpl (toYaml .) $ | nindent 8 }}
        {{- end }}
  {{- with .Values.persistence }}
  {{- if not .enabled }}
        - {name: data, emptyDir: {}}
  {{- else }}
  volumeClaimTemplates:
    - metadata:
        name: data
        {{- range $field, $value := pick . "annotations" "labels" }}
        {{- if $value }}
        {{- tpl (dict $field $value | toYaml) $ | nindent 8 }}
        {{- end }}
        {{- end }}
      spec:
        accessModes: {{ toJson .accessModes }}
        resources:
          requests: {storage: {{ .size }}}
        {{- with coalesce $global.storageClass .storageClass $global.defaultStorageClass }}
        storageClassName: {{ eq . "-" | ternary "" . | quote }}
        {{- end }}
        {{- with .selector }}
        selector: {{- toYaml . | nindent 10 }}
        {{- end }}
  {{- end }}
  {{- end }}
