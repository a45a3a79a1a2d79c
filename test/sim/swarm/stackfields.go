package swarm

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// field is a value in the spec of one of the stack's services.
type field struct {
	service string // without the stack's name
	path    string // in the spec's JSON
}

// The paths of the fields that the oracle knows by name.
const (
	pathReplicas  = "Mode/Replicated/Replicas"
	pathImage     = "TaskTemplate/ContainerSpec/Image"
	pathColor     = "TaskTemplate/ContainerSpec/Labels/color"
	pathMemory    = "TaskTemplate/Resources/Limits/MemoryBytes"
	pathAllowlist = "Labels/" + cluster.LabelPublishFrom
	pathEnv       = "TaskTemplate/ContainerSpec/Env/" // and a name
	pathPorts     = "EndpointSpec/Ports/"             // and a published port
)

// stackFields holds all fields of a stack's specs. A field that is not set is "".
type stackFields map[field]string

func (f stackFields) hasService(name string) bool { return f[field{name, "Name"}] != "" }

// listFields returns the fields that are set in any of the stacks, in order.
func listFields(stacks ...stackFields) []field {
	all := stackFields{}
	for _, s := range stacks {
		maps.Copy(all, s)
	}

	return slices.SortedFunc(maps.Keys(all), func(a, b field) int {
		return strings.Compare(a.service+" "+a.path, b.service+" "+b.path)
	})
}

// readLiveFields returns the specs that the stack's services have.
func readLiveFields(snap *store.Snapshot) stackFields {
	fields := stackFields{}
	for _, s := range snap.StackServices(stackName) {
		fields.addStoredSpec(snap, s.Spec)
	}
	return fields
}

// readReplicaFields returns the previous specs of the services whose replicas still get their templates from those.
func readReplicaFields(snap *store.Snapshot) stackFields {
	fields := stackFields{}
	for _, s := range snap.StackServices(stackName) {
		if s.KeepsPrevious() && s.PreviousSpec != nil {
			fields.addStoredSpec(snap, *s.PreviousSpec)
		}
	}
	return fields
}

func (f stackFields) addStoredSpec(snap *store.Snapshot, spec swarm.ServiceSpec) {
	f.addSpec(cluster.PortableSpec(spec, func(id string) string {
		if n, ok := store.Get[*cluster.Network](snap, id); ok {
			return n.Spec.Name
		}
		return ""
	}))
}

// readRevisionFields returns the specs that a revision has recorded. It returns none for a revision that is gone.
func readRevisionFields(snap *store.Snapshot, o cluster.Outcome) stackFields {
	fields := stackFields{}
	if config, ok := store.Get[*cluster.Config](snap, o.ID); ok {
		revision, _ := cluster.ParseRevision(&config.Spec) // a damaged revision differs from the live specs
		for _, spec := range revision.Services {
			fields.addSpec(spec)
		}
	}
	return fields
}

func (f stackFields) addSpec(original swarm.ServiceSpec) {
	spec := cluster.CloneSpec(&original)
	spec.TaskTemplate = cluster.WithShownDefaults(spec.TaskTemplate) // a revision spells them out
	service, c := strings.TrimPrefix(spec.Name, stackName+"_"), spec.TaskTemplate.ContainerSpec

	// These lists are sets, in which a change of one entry must not look like a change of the others.
	for _, entry := range c.Env {
		name, value, _ := strings.Cut(entry, "=")
		f[field{service, pathEnv + name}] = value
	}
	for _, p := range cluster.PortsOf(spec) {
		f[field{service, fmt.Sprint(pathPorts, p.PublishedPort)}] = fmt.Sprintf("%+v", p)
	}
	c.Env = nil
	if spec.EndpointSpec != nil {
		spec.EndpointSpec.Ports = nil
	}

	// A rotation outlasts every command, which checkPassword sees in the containers.
	for _, secret := range c.Secrets {
		secret.SecretID = ""
	}

	var tree any
	data, _ := json.Marshal(spec) // the store has encoded it before
	decoder := json.NewDecoder(strings.NewReader(string(data)))
	decoder.UseNumber()
	_ = decoder.Decode(&tree)
	f.addValue(service, "", tree)
}

func (f stackFields) addValue(service, path string, value any) {
	switch v := value.(type) {
	case nil:
	case map[string]any:
		for key, child := range v {
			f.addValue(service, path+"/"+key, child)
		}
	case []any:
		for i, child := range v {
			f.addValue(service, fmt.Sprint(path, "/", i), child)
		}
	default:
		f[field{service, path[1:]}] = fmt.Sprint(v)
	}
}
