package node

import (
	"encoding/json"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// dockerNulls lists the maps and lists for which Docker itself sends null, as DEFINITION.FIELD.
var dockerNulls = strings.Fields(`
	ContainerConfig.Cmd ContainerConfig.Entrypoint ContainerConfig.Env ContainerConfig.Volumes
	ContainerInspectResponse.ExecIDs
	EndpointSettings.Aliases EndpointSettings.DNSNames EndpointSettings.DriverOpts EndpointSettings.Links
	HostConfig.Binds HostConfig.CapAdd HostConfig.CapDrop HostConfig.Dns HostConfig.DnsOptions HostConfig.DnsSearch
	HostConfig.ExtraHosts HostConfig.GroupAdd HostConfig.Links HostConfig.MaskedPaths HostConfig.ReadonlyPaths
	HostConfig.SecurityOpt HostConfig.VolumesFrom
	Resources.BlkioDeviceReadBps Resources.BlkioDeviceReadIOps Resources.BlkioDeviceWriteBps
	Resources.BlkioDeviceWriteIOps Resources.BlkioWeightDevice Resources.DeviceCgroupRules Resources.DeviceRequests
	Resources.Devices Resources.Ulimits
	IPAM.Config IPAM.Options PluginsInfo.Authorization Volume.Labels Volume.Options
`)

// apiSchema is the part of the Engine API's swagger.yaml that describes responses.
type apiSchema struct {
	Definitions map[string]*valueSchema
	Paths       map[string]struct {
		Get struct {
			Responses map[string]struct{ Schema *valueSchema }
		}
	}
}

type valueSchema struct {
	Ref        string `yaml:"$ref"`
	Type       string
	AllOf      []*valueSchema `yaml:"allOf"`
	Items      *valueSchema
	Properties map[string]*valueSchema
	Values     *valueSchema `yaml:"additionalProperties"`
}

// UnmarshalYAML skips "additionalProperties: true".
func (s *valueSchema) UnmarshalYAML(n *yaml.Node) error {
	type plain valueSchema
	if n.Kind != yaml.MappingNode {
		return nil
	}
	return n.Decode((*plain)(s))
}

func loadAPISchema(t *testing.T) *apiSchema {
	t.Helper()
	dir, err := exec.CommandContext(t.Context(), "go", "list", "-m", "-f", "{{.Dir}}",
		"github.com/moby/moby/api").Output()
	if err != nil {
		t.Fatal(err)
	}

	text, err := os.ReadFile(filepath.Join(strings.TrimSpace(string(dir)), "swagger.yaml"))
	if err != nil {
		t.Fatal(err)
	}

	var api apiSchema
	if err := yaml.Unmarshal(text, &api); err != nil {
		t.Fatal(err)
	}

	return &api
}

// findNulls returns the names of the maps and lists in v that are null. name is that of v itself.
func (api *apiSchema) findNulls(v any, s *valueSchema, name string) (nulls []string) {
	if s == nil {
		return nil
	}

	if definition, ok := strings.CutPrefix(s.Ref, "#/definitions/"); ok {
		if v != nil {
			name = definition
		}
		return api.findNulls(v, api.Definitions[definition], name)
	}

	for _, part := range s.AllOf {
		nulls = append(nulls, api.findNulls(v, part, name)...)
	}

	switch v := v.(type) {
	case nil:
		if s.Type == "array" || s.Values != nil {
			nulls = append(nulls, name)
		}
	case []any:
		for _, item := range v {
			nulls = append(nulls, api.findNulls(item, s.Items, name)...)
		}
	case map[string]any:
		for k, field := range v {
			nulls = append(nulls, api.findNulls(field, s.Properties[k], name+"."+k)...)
			nulls = append(nulls, api.findNulls(field, s.Values, name+".*")...)
		}
	}

	return nulls
}

// Objects created with as few fields as possible show null only where Docker does, on every GET route of the schema.
func TestNoNullWhereDockerSendsEmpty(t *testing.T) {
	ds, task := newSwarmOfThree(t)
	d := ds[0]
	create := func(path, body string) string {
		var created struct{ ID string }
		if err := json.Unmarshal([]byte(d.mustRequest("POST", path, body)), &created); err != nil {
			t.Fatal(err)
		}
		return created.ID
	}

	d.mustRequest("POST", "/images/create?fromImage=hello:1", nil)
	create("/containers/create?name=bare", `{"Image":"hello:1","Cmd":["sleep"]}`)
	create("/containers/create?name=idle", `{"Image":"hello:1","Cmd":["sleep"]}`)
	d.mustRequest("POST", "/containers/bare/start", nil)
	create("/volumes/create", `{"Name":"bare"}`)
	create("/networks/create", `{"Name":"local"}`)
	ids := map[string]string{
		"configs":      create("/configs/create", `{"Name":"bare","Data":"eA=="}`),
		"secrets":      create("/secrets/create", `{"Name":"bare","Data":"eA=="}`),
		"networks":     create("/networks/create", `{"Name":"bare","Driver":"overlay"}`),
		"exec":         create("/containers/bare/exec", `{"Cmd":["sleep"]}`),
		"containers":   "bare",
		"volumes":      "bare",
		"images":       "hello:1",
		"distribution": "hello:1",
		"nodes":        d.id,
		"services":     "web",
		"tasks":        task.ID,
	}

	api := loadAPISchema(t)
	walked := 0
	for route, methods := range api.Paths {
		schema := methods.Get.Responses["200"].Schema
		if schema == nil || schema.Type == "string" || route == "/events" || strings.HasSuffix(route, "/stats") {
			continue // not a single JSON value
		}

		id := ids[strings.Split(route, "/")[1]]
		status, body := d.request("GET", strings.NewReplacer("{id}", id, "{name}", id).Replace(route)+"?all=1", nil, "")
		if status == http.StatusNotImplemented {
			continue
		}

		var v any
		if err := json.Unmarshal([]byte(body), &v); err != nil || status != http.StatusOK {
			t.Errorf("%s: %d %s", route, status, body)
			continue
		}

		walked++
		for _, name := range api.findNulls(v, schema, route) {
			if !slices.Contains(dockerNulls, name) {
				t.Errorf("%s: %s is null", route, name)
			}
		}
	}

	if walked < 25 {
		t.Errorf("only %d routes were checked", walked)
	}
}
