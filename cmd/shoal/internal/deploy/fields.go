package deploy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
)

// resolvedFields get their values only during a deploy. The image's name is in a label too.
var resolvedFields = []string{"Image", "SecretID", "ConfigID"}

// fieldsOf returns the settings of a service as text, by names such as Env[TZ] or Mounts[/data].Source. It omits zero
// values, so that the text of a missing field equals theirs.
func fieldsOf(spec swarm.ServiceSpec) map[string]string {
	fields := map[string]string{}
	tree, _ := deployed.ComparableForm(spec) // a spec always has a JSON form
	addFields(fields, "", tree)
	return fields
}

func addFields(fields map[string]string, path string, v any) {
	switch v := v.(type) {
	case map[string]any:
		for key, e := range v {
			switch {
			case strings.HasSuffix(path, "Labels"):
				fields[path+"["+key+"]"] = fmt.Sprintf("%q", e)
			case key == "TaskTemplate":
				addFields(fields, path, e)
			case key == "ContainerSpec":
				container, _ := e.(map[string]any)
				addFields(fields, "ContainerLabels", container["Labels"])
				delete(container, "Labels")
				addFields(fields, path, container)
			case !slices.Contains(resolvedFields, key):
				addFields(fields, strings.TrimPrefix(path+"."+key, "."), e)
			}
		}
	case []any:
		for _, e := range v {
			key := elementKey(path, e)
			if key == "" {
				fields[path] += fmt.Sprintf("%q", fmt.Sprint(e))
				continue
			}

			fields[path+"["+key+"]"] = "present"
			addFields(fields, path+"["+key+"]", e)
		}
	default:
		if !slices.Contains([]any{nil, "", false, 0.0}, v) {
			fields[path] = fmt.Sprint(v)
		}
	}
}

// elementKey returns what identifies an element of the list at path, or "" if the list counts as one value.
func elementKey(path string, element any) string {
	m, _ := element.(map[string]any)
	file, _ := m["File"].(map[string]any)
	switch path {
	case "Env":
		name, _, _ := strings.Cut(fmt.Sprint(element), "=")
		return name
	case "Mounts", "Networks":
		return fmt.Sprint(m["Target"])
	case "Secrets", "Configs":
		return fmt.Sprint(file["Name"])
	case "EndpointSpec.Ports":
		return fmt.Sprint(cmp.Or(m["PublishedPort"], m["TargetPort"]), "/", cmp.Or[any](m["Protocol"], "tcp"))
	}

	return ""
}
