{{- define "walpost.name" -}}
{{- $name := contains "walpost" .Release.Name | ternary .Release.Name (printf "%s-walpost" .Release.Name) -}}
{{- .Values.fullnameOverride | default $name | trunc 63 | trimSuffix "-" -}}
{{- end -}}

{{- define "walpost.selector" -}}
app.kubernetes.io/name: walpost
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- with .Relay }}
app.kubernetes.io/component: {{ quote . }}
{{- end }}
{{- end -}}

{{- define "walpost.labels" -}}
{{ include "walpost.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{- define "walpost.isPolling" -}}
{{- if eq (dig "source" "mode" "wal" .Values.config | toString | lower) "poll" }}true{{ end -}}
{{- end -}}

{{- define "walpost.serviceAccount" -}}
{{- if .Values.serviceAccountName }}{{ .Values.serviceAccountName }}
{{- else if (.Values.serviceAccount).create }}{{ include "walpost.name" . }}
{{- end -}}
{{- end -}}

{{/* A hash of the settings on which all polling instances must agree. */}}
{{- define "walpost.sharedSettings" -}}
{{- $config := .Values.config -}}
{{- $poll := $config.poll | default dict -}}
{{- $settings := list ($config.sink).type ($poll.ordering | default "key") -}}
{{- $settings = append $settings (($poll.columns).id | default "id") -}}
{{- $settings = append $settings (($poll.columns).status | default "status") -}}
{{- range $config.outbox -}}
  {{- $key := .key_column | default (get (.router | default dict) "table.field.event.key") -}}
  {{- $settings = append $settings (list $key .has_key (get (.json_fields | default dict) $key)) -}}
{{- end -}}
{{- toJson $settings | sha256sum -}}
{{- end -}}

{{/* Not empty if the running pods poll with other shared settings. */}}
{{- define "walpost.changesSharedSettings" -}}
{{- $shared := include "walpost.sharedSettings" . -}}
{{- $running := lookup "apps/v1" "Deployment" .Release.Namespace (include "walpost.name" .) -}}
{{- $before := dig "metadata" "annotations" "walpost/shared-settings" $shared $running -}}
{{- if and (include "walpost.isPolling" .) (ne $shared $before) -}}true{{- end -}}
{{- end -}}

{{/* The port of config.http.listen. */}}
{{- define "walpost.port" -}}
{{- $listen := dig "http" "listen" "" .Values.config | toString -}}
{{- if not (regexMatch `^(0\.0\.0\.0|\[::\]|\*)?:[1-9][0-9]*$` $listen) -}}
{{- fail (printf "the probes cannot reach config.http.listen %q; use 0.0.0.0:PORT or [::]:PORT" $listen) -}}
{{- end -}}
{{- splitList ":" $listen | last -}}
{{- end -}}

{{/*
Renders .table as TOML. .path is the prefix of its subtables' names. Helm's toToml can write 5000 as 5000.0, which the
relay rejects, so the values are written as JSON, which spells strings, numbers, booleans and lists like TOML.
*/}}
{{- define "walpost.toml" -}}
{{- $subtables := "" -}}
{{- range $key, $value := .table -}}
  {{- $name := print $.path (regexMatch "^[A-Za-z0-9_-]+$" $key | ternary $key (toJson $key)) -}}
  {{- if kindIs "map" $value -}}
    {{- $body := include "walpost.toml" (dict "table" $value "path" (print $name ".")) -}}
    {{- $subtables = printf "%s\n[%s]\n%s" $subtables $name $body -}}
  {{- else if and (kindIs "slice" $value) (kindIs "map" (first $value)) -}}
    {{- range $value -}}
      {{- $body := include "walpost.toml" (dict "table" . "path" (print $name ".")) -}}
      {{- $subtables = printf "%s\n[[%s]]\n%s" $subtables $name $body -}}
    {{- end -}}
  {{- else if not (kindIs "invalid" $value) -}}
    {{- printf "%s = %s\n" (trimPrefix $.path $name) (toRawJson $value) -}}
  {{- end -}}
{{- end -}}
{{- $subtables -}}
{{- end -}}

{{- define "walpost.config" -}}
{{- include "walpost.toml" (dict "table" .Values.config "path" "") | trim -}}
{{- end -}}

{{/* Returns checkpoint.path if the checkpoint is a file outside the volumes that the values add. */}}
{{- define "walpost.unmountedCheckpoint" -}}
{{- if eq (dig "checkpoint" "store" "" .Values.config | toString | lower) "file" -}}
  {{- $path := dig "checkpoint" "path" "" .Values.config | toString -}}
  {{- $isMounted := false -}}
  {{- range .Values.extraVolumeMounts -}}
    {{- $isMounted = or $isMounted (hasPrefix (print (clean .mountPath) "/") (clean $path)) -}}
  {{- end -}}
  {{- if not $isMounted }}{{ $path }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* Turns each value of a map into a string, because Kubernetes rejects a label or an annotation that is a number. */}}
{{- define "walpost.strings" -}}
{{- range $name, $value := . }}
{{- if and (kindIs "float64" $value) (eq (floor $value) $value) }}
{{- $value = int64 $value }}
{{- end }}
{{ quote $name }}: {{ quote $value }}
{{- end }}
{{- end }}
