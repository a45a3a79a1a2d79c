package view

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/lib/text"
)

// Stack returns a stack's objects and revisions.
func (r Reader) Stack(name string) (*wire.Stack, error) {
	if name == "" || !r.sees(name) {
		return nil, notFound("stack", name)
	}

	out := &wire.Stack{
		Name:     name,
		Services: r.serviceRows(func(stack string) bool { return stack == name }),
		Follow:   r.describeFollow(name),
		Policy:   r.describePolicy(name),
		Can: r.Allowed(name,
			"deploy", "rollback-stack", "remove-stack", "sync-stack", "rotate-secret", "rotate-config"),
	}
	out.Problems, _ = r.listProblems(func(s cluster.AlertSubject) bool { return s.Stack == name })
	r.addStackObjects(out)
	out.Revisions = describeRevisions(r.listRevisions(name))
	r.addAuthors(out)

	objects := len(out.Services) + len(out.Networks) + len(out.Secrets) + len(out.Configs) + len(out.Revisions)
	if objects == 0 && out.Follow == nil {
		return nil, notFound("stack", name)
	}
	return out, nil
}

// describeFollow returns nil unless the stack follows Git.
func (r Reader) describeFollow(stack string) *wire.Follow {
	f, ok := store.Get[*cluster.Follow](r.Records, stack)
	if !ok {
		return nil
	}

	out := &wire.Follow{
		Source:      f.Spec.Source(),
		Owner:       f.Owner.Name,
		Unfenced:    f.Spec.Unfenced,
		Tried:       f.Status.Tried,
		Changed:     f.Status.Changed,
		Stopped:     r.Records.FollowObstacle(f, r.Now),
		Unreachable: f.Status.Unreachable,
	}

	// An error can quote a Compose file, or what a build has printed.
	if !r.Person.May(roles.SeeValues, stack) {
		out.Tried.Error, out.Changed.Error = "", ""
	}
	return out
}

func (s *Swarm) addStackObjects(stack *wire.Stack) {
	for n := range store.List[*cluster.Network](s.Records) {
		if n.Spec.Labels[cluster.LabelStack] == stack.Name {
			stack.Networks = append(stack.Networks, n.Spec.Name)
		}
	}
	for c := range store.List[*cluster.Secret](s.Records) {
		if c.Spec.Labels[cluster.LabelStack] == stack.Name && c.VersionOf == "" {
			stack.Secrets = append(stack.Secrets, c.Spec.Name)
		}
	}
	for c := range store.List[*cluster.Config](s.Records) {
		if c.Spec.Labels[cluster.LabelStack] == stack.Name && c.VersionOf == "" && revisionNumber(c) == 0 {
			stack.Configs = append(stack.Configs, c.Spec.Name)
		}
	}

	slices.Sort(stack.Networks)
	slices.Sort(stack.Secrets)
	slices.Sort(stack.Configs)
}

// revisionNumber returns 0 unless c is a config in which `shoal stack deploy` has recorded a deploy.
func revisionNumber(c *cluster.Config) int {
	n, _ := strconv.Atoi(c.Spec.Labels[cluster.LabelRevision])
	return n
}

// listRevisions returns a stack's revisions, newest first.
func (s *Swarm) listRevisions(stack string) (revisions []*cluster.Config) {
	for c := range store.List[*cluster.Config](s.Records) {
		if c.Spec.Labels[cluster.LabelStack] == stack && revisionNumber(c) != 0 {
			revisions = append(revisions, c)
		}
	}

	slices.SortFunc(revisions, func(a, b *cluster.Config) int {
		return cmp.Compare(revisionNumber(b), revisionNumber(a))
	})
	return revisions
}

func describeRevisions(configs []*cluster.Config) []wire.Revision {
	out := make([]wire.Revision, len(configs))
	var previous map[string]swarm.ServiceSpec
	for i, c := range slices.Backward(configs) {
		var stored struct {
			Services map[string]swarm.ServiceSpec
			Commit   *cluster.Commit
		}
		out[i] = wire.Revision{Number: revisionNumber(c), CreatedAt: c.CreatedAt, Summary: "unreadable"}
		if json.Unmarshal(c.Spec.Data, &stored) == nil {
			out[i].Summary = summarizeRevision(previous, stored.Services)
			out[i].Commit = stored.Commit
		}
		previous = stored.Services
	}
	return out
}

// addAuthors finds the audit entry of each revision, which was written along with it.
func (s *Swarm) addAuthors(stack *wire.Stack) {
	missing := map[string]*wire.Revision{}
	for i, r := range stack.Revisions {
		missing[fmt.Sprint("revision ", r.Number)] = &stack.Revisions[i]
	}

	for a := range s.Records.AuditNewestFirst() {
		if len(missing) == 0 {
			return
		}
		if a.Stack == stack.Name && missing[a.Detail] != nil {
			missing[a.Detail].Who = a.Who
			delete(missing, a.Detail)
		}
	}
}

// maxSummaryParts limits the services that a revision's summary names.
const maxSummaryParts = 3

func summarizeRevision(from, to map[string]swarm.ServiceSpec) string {
	if from == nil {
		return text.Count(len(to), "service")
	}

	all := maps.Clone(from)
	maps.Copy(all, to)
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(all)) {
		old, existed := from[name]
		switch spec, exists := to[name]; {
		case !existed:
			parts = append(parts, name+" added")
		case !exists:
			parts = append(parts, name+" removed")
		case imageOf(&old.TaskTemplate) != imageOf(&spec.TaskTemplate):
			parts = append(parts, name+" to "+imageOf(&spec.TaskTemplate))
		case !reflect.DeepEqual(old, spec):
			parts = append(parts, name+" changed")
		}
	}

	if more := len(parts) - maxSummaryParts; more > 0 {
		parts = append(parts[:maxSummaryParts], fmt.Sprint("and ", more, " more"))
	}
	return strings.Join(parts, ", ")
}

// LatestRevision returns the number of a stack's newest revision, or 0.
func (s *Swarm) LatestRevision(stack string) int {
	if all := s.listRevisions(stack); len(all) > 0 {
		return revisionNumber(all[0])
	}
	return 0
}

// Source returns the Compose files of STACK or STACK/REVISION.
func (r Reader) Source(ref string) (*wire.Source, error) {
	stack, number, _ := strings.Cut(ref, "/")
	if err := r.Person.Check(roles.SeeValues, stack); err != nil {
		return nil, err
	}

	for _, c := range r.listRevisions(stack) {
		if number != "" && number != strconv.Itoa(revisionNumber(c)) {
			continue
		}

		var stored struct{ Files, Attachments []wire.File }
		if err := json.Unmarshal(c.Spec.Data, &stored); err != nil {
			return nil, fmt.Errorf("reading config %s, a revision of stack %s: %w", c.Spec.Name, stack, err)
		}

		return &wire.Source{
			Revision:    revisionNumber(c),
			Latest:      r.LatestRevision(stack),
			Files:       stored.Files,
			Attachments: stored.Attachments,
		}, nil
	}

	if number != "" {
		return nil, notFound("revision", number+" of stack "+stack)
	}
	return &wire.Source{}, nil
}

// ConfigText returns the content of the named config.
func (r Reader) ConfigText(name string) (*wire.File, error) {
	c, ok := r.Records.ConfigByName(name)
	if !ok || !r.Person.May(roles.SeeValues, c.Spec.Labels[cluster.LabelStack]) {
		return nil, notFound("config", name)
	}
	if !utf8.Valid(c.Spec.Data) {
		return nil, errdefs.ErrInvalidArgument.WithMessage(
			"config " + name + " is not UTF-8 text: replace it with `shoal config rotate`")
	}
	return &wire.File{Name: name, Text: string(c.Spec.Data)}, nil
}
