package cluster

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

// MaxRevisions is how many revisions a stack keeps, the same as in Helm. The last two that were live are among them.
const MaxRevisions = 10

// Revision is all that a deploy has asked of a stack's services. It is stored as JSON in a config with the label
// [LabelRevision], so that every client's `stack rm` removes it. What became of it is an [Outcome].
type Revision struct {
	Files []File `json:",omitempty"`
	// Attachments holds the Compose files that those include or extend.
	Attachments []File `json:",omitempty"`
	// Variables says how the files were read. It is nil in a revision from before 0.5.0.
	Variables *VariableUse `json:",omitempty"`
	// Services holds the result of [PortableSpec] for each service, by name.
	Services map[string]swarm.ServiceSpec
	// ParsedBySpec names the services whose files were read by the Compose specification.
	ParsedBySpec []string `json:"Corrected,omitempty"`
	// FollowsFailure means that the revision before this one did not go live. Before 0.4.0 nothing else records that.
	FollowsFailure bool `json:",omitempty"`
	// Commit is set if the revision comes from Git.
	Commit *Commit `json:",omitempty"`
}

// File is a text file of a stack.
type File struct{ Name, Text string }

// RevisionNumber returns the number of the revision that a config holds, or 0 if it holds none.
func RevisionNumber(spec *swarm.ConfigSpec) int {
	n, err := strconv.Atoi(spec.Labels[LabelRevision])
	if err != nil {
		return 0
	}
	return max(n, 0)
}

// RevisionName returns the name of a revision's config.
func RevisionName(stack string, number int) string {
	return fmt.Sprintf("%s.revision.%d", stack, number)
}

// ParseRevision returns the revision that a config holds.
func ParseRevision(spec *swarm.ConfigSpec) (r Revision, err error) {
	if err := json.Unmarshal(spec.Data, &r); err != nil {
		return r, fmt.Errorf("reading config %s, which is revision %d of stack %s: %w",
			spec.Name, RevisionNumber(spec), spec.Labels[LabelStack], err)
	}
	return r, nil
}

// Config returns the config that holds r. It leaves the files out, with a warning, if they do not fit.
func (r Revision) Config(stack string, number int) (spec swarm.ConfigSpec, warnings []string, err error) {
	r.ParsedBySpec = slices.DeleteFunc(slices.Sorted(maps.Keys(r.Services)), func(name string) bool {
		return !slices.Contains(r.ParsedBySpec, name)
	})

	spec.Data, err = json.Marshal(r)
	if len(spec.Data) >= maxConfigSize {
		warnings = []string{fmt.Sprintf("revision %d is saved without its files, which are too large", number)}
		r.Files, r.Attachments, r.Variables = nil, nil, nil
		spec.Data, err = json.Marshal(r)
	}
	if len(spec.Data) >= maxConfigSize {
		return spec, nil, invalidArgument("the services of stack %s take %d KB, and a revision may have %d KB:\n"+
			"move long values into configs, or split the stack", stack, len(spec.Data)>>10, maxConfigSize>>10)
	}

	var kept []string
	for _, s := range r.Services {
		kept = slices.AppendSeq(kept, SwarmImageIDs(&s.TaskTemplate))
		kept = slices.AppendSeq(kept, SecretAndConfigIDs(&s.TaskTemplate))
	}
	slices.Sort(kept)

	spec.Name = RevisionName(stack, number)
	spec.Labels = map[string]string{
		LabelStack:    stack,
		LabelRevision: strconv.Itoa(number),
		LabelKeeps:    strings.Join(slices.Compact(kept), ","),
	}
	return spec, warnings, err
}

// PortableSpec returns a spec as a revision keeps it. It has networks by name, since a recreated one has a new ID, and
// no ForceUpdate, which is not configuration. networkName returns "" for an unknown ID.
func PortableSpec(s swarm.ServiceSpec, networkName func(id string) string) swarm.ServiceSpec {
	s.TaskTemplate.ForceUpdate = 0
	s.TaskTemplate.Networks = slices.Clone(s.TaskTemplate.Networks)
	for i, n := range s.TaskTemplate.Networks {
		s.TaskTemplate.Networks[i].Target = cmp.Or(networkName(n.Target), n.Target)
	}
	return s
}

// CloneSpec returns a deep copy of a spec.
func CloneSpec(s *swarm.ServiceSpec) *swarm.ServiceSpec { return deepCopy(s) }
