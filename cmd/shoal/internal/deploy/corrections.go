package deploy

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/composekey"
)

// checkCorrections refuses a deploy that would change a deployed value because the Compose specification reads the
// files otherwise than the client that deployed them. A database may have been made with the misread password.
func checkCorrections(
	ctx context.Context, cli command.Cli, opts Options, stack *compose.Stack, before deployed.Stack,
) error {
	if len(before.Services) == 0 || opts.AcceptsCorrections || opts.onlyCompares {
		return nil
	}

	c := parserComparison{next: stack, prune: opts.Prune}
	var err error
	c.deployed, err = deployed.Specs(ctx, cli.Client(), before.Services)
	if err != nil {
		return err
	}

	revisions, err := deployed.Revisions(ctx, cli.Client(), stack.Name)
	if len(revisions) > 0 {
		c.latest, err = cluster.ParseRevision(&revisions[len(revisions)-1].Spec)
	}
	if err != nil || !c.mayBeMisread() {
		return err
	}

	c.byDocker = stack.ReadAsDocker()
	lines := c.findCorrections()
	if len(lines) == 0 {
		return nil
	}

	return &CorrectionsError{Text: "nothing was deployed: the Docker CLI or an early Shoal misread variables or\n" +
		"merged files of stack " + stack.Name + ", and the correct reading changes:\n  " +
		strings.Join(lines, "\n  ") + "\n" +
		"Data may depend on the deployed values, as a database does on its password."}
}

// CorrectionsError refuses a deploy that needs [Options.AcceptsCorrections]. Its Text names no flag.
type CorrectionsError struct{ Text string }

func (e *CorrectionsError) Error() string {
	return e.Text + "\nTo see both values, run 'shoal deploy --dry-run --accept-corrections'.\n" +
		"Then write the deployed ones into the files, or deploy once with that flag."
}

// parserComparison holds a stack's files as Shoal and as Docker's client parse them, and what is deployed.
type parserComparison struct {
	next, byDocker *compose.Stack
	deployed       map[string]swarm.ServiceSpec
	latest         cluster.Revision // zero if there is none
	prune          bool
}

// mayBeMisread reports whether another client may have given a deployed service its spec. If not, the files need no
// second load.
func (c parserComparison) mayBeMisread() bool {
	for name, spec := range c.deployed {
		isAsSaved := maps.Equal(fieldsOf(spec), fieldsOf(c.latest.Services[name]))
		if !isAsSaved || !slices.Contains(c.latest.ParsedBySpec, name) {
			return true
		}
	}
	return false
}

// findCorrections returns a line for each field that a correction would change.
func (c parserComparison) findCorrections() (lines []string) {
	next, byDocker := specsByName(c.next.Services), specsByName(c.byDocker.Services)
	for _, name := range slices.Sorted(maps.Keys(c.deployed)) {
		spec, inNext := next[name]
		old, inDocker := byDocker[name]
		switch {
		case inNext && inDocker:
			for _, field := range c.correctedFields(old, spec) {
				lines = append(lines, fmt.Sprintf("service %s: %s", name, field))
			}
		case inDocker && c.prune && !slices.Contains(c.latest.ParsedBySpec, name):
			lines = append(lines, fmt.Sprintf("service %s: is removed", name))
		}
	}

	for _, name := range slices.Sorted(maps.Keys(next)) {
		_, inDocker := byDocker[name]
		_, isDeployed := c.deployed[name]
		if !inDocker && !isDeployed && len(byDocker) > 0 && len(c.latest.ParsedBySpec) == 0 {
			lines = append(lines, fmt.Sprintf("service %s: is created", name))
		}
	}

	return lines
}

func specsByName(specs []swarm.ServiceSpec) map[string]swarm.ServiceSpec {
	byName := map[string]swarm.ServiceSpec{}
	for _, spec := range specs {
		byName[spec.Name] = spec
	}
	return byName
}

// correctedFields returns the fields of a service that the two parsers disagree on, and whose deployed value may come
// from Docker's.
func (c parserComparison) correctedFields(dockerSpec, spec swarm.ServiceSpec) (fields []string) {
	next, byDocker := fieldsOf(spec), fieldsOf(dockerSpec)
	running, saved := fieldsOf(c.deployed[spec.Name]), fieldsOf(c.latest.Services[spec.Name])
	corrected := slices.Contains(c.latest.ParsedBySpec, spec.Name)

	for _, field := range slices.Concat(slices.Collect(maps.Keys(next)), slices.Collect(maps.Keys(byDocker))) {
		switch {
		case next[field] == byDocker[field], next[field] == running[field]:
		case running[field] == "" && byDocker[field] != "": // the field is new in the files
		case !corrected:
			// The deployed value need not equal Docker's: a URL may have got a new host, and kept its misread password.
			fields = append(fields, field)
		case running[field] == byDocker[field] && running[field] != saved[field]: // another client has put it back
			fields = append(fields, field)
		}
	}

	for i, field := range fields {
		fields[i] = composekey.Of(field)
	}
	if !corrected {
		fields = append(fields, c.correctedContents(c.deployed[spec.Name].TaskTemplate.ContainerSpec)...)
	}

	// An element that comes or goes as a whole is named without its fields.
	slices.Sort(fields)
	var outermost []string
	for _, field := range slices.Compact(fields) {
		if n := len(outermost); n == 0 || !strings.HasPrefix(field, outermost[n-1]+".") {
			outermost = append(outermost, field)
		}
	}

	return outermost
}

// correctedContents names the secrets and configs of a container to which the two parsers give different contents.
func (c parserComparison) correctedContents(container *swarm.ContainerSpec) (names []string) {
	if container == nil {
		return nil
	}

	next, byDocker := contentsOf(c.next), contentsOf(c.byDocker)
	check := func(name string) {
		if next[name] != nil && byDocker[name] != nil && !bytes.Equal(next[name], byDocker[name]) {
			names = append(names, "the content of "+name)
		}
	}

	for _, r := range container.Secrets {
		check("secret " + r.SecretName)
	}
	for _, r := range container.Configs {
		check("config " + r.ConfigName)
	}

	return names
}

// contentsOf returns the data of a stack's secrets and configs, by kind and name.
func contentsOf(stack *compose.Stack) map[string][]byte {
	contents := map[string][]byte{}
	for _, s := range stack.Secrets {
		contents["secret "+s.Name] = s.Data
	}
	for _, c := range stack.Configs {
		contents["config "+c.Name] = c.Data
	}
	return contents
}
