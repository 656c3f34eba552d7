{{/*
Prints one of the chart's pod templates with a `podTemplate` from the values merged into it:
dict "root" . "part" "backup" "base" YAML "patch" .Values.backup.podTemplate
*/}}
{{- define "raftq.podTemplate" -}}
{{- $pod := fromYaml .base }}
{{- include "raftq.merge" (list $pod (.patch | default dict | deepCopy)) }}
{{- /* Services, budgets and policies select pods by these labels, so a patch cannot change them. */}}
{{- include "raftq.merge" (list $pod (dict "metadata" (dict "labels" (include "raftq.selector" . | fromYaml)))) }}
{{- toYaml $pod }}
{{- end }}

{{/*
Merges the second map into the first, in place. Helm's mergeOverwrite would replace each list, including `containers`.
The lists in $identifiers keep their entries: a container with a known name is merged, and any other known entry is replaced,
because a variable or a volume can have only one source.
*/}}
{{- define "raftq.merge" -}}
{{- $target := first . }}
{{- $identifiers := dict "containers" "name" "env" "name" "volumes" "name" "volumeMounts" "mountPath" "imagePullSecrets" "name" }}
{{- range $key, $value := last . }}
  {{- $old := get $target $key }}
  {{- if kindIs "invalid" $value }}
    {{- $_ := unset $target $key }}
  {{- else if and (kindIs "map" $old) (kindIs "map" $value) }}
    {{- include "raftq.merge" (list $old $value) }}
  {{- else if and (kindIs "slice" $old) (hasKey $identifiers $key) }}
    {{- $identifier := get $identifiers $key }}
    {{- range $entry := $value }}
      {{- $entries := list }}
      {{- $isKnown := false }}
      {{- range $known := $old }}
        {{- if eq (get $known $identifier) (get $entry $identifier) }}
          {{- $isKnown = true }}
          {{- if eq $key "containers" }}{{ include "raftq.merge" (list $known $entry) }}{{ else }}{{ $known = $entry }}{{ end }}
        {{- end }}
        {{- $entries = append $entries $known }}
      {{- end }}
      {{- $old = ternary $entries (append $entries $entry) $isKnown }}
    {{- end }}
    {{- $_ := set $target $key $old }}
  {{- else }}
    {{- $_ := set $target $key $value }}
  {{- end }}
{{- end }}
{{- end }}
