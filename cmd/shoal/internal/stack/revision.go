package stack

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/compose/convert"
	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const (
	// labelRevision marks a config as a stack revision and holds its number.
	labelRevision = "shoal.stack.revision"
	// maxRevisions is the number of revisions kept per stack, the same as in Helm and Kubernetes deployments.
	maxRevisions = 10
	// maxRevisionSize is the limit of a config, in bytes.
	maxRevisionSize = 1000 << 10
	// digestRoom is what a service's spec may grow by when it gets the digest and platforms of its image, in bytes.
	digestRoom = 512
)

// revision is a snapshot of a deployed stack, stored as JSON in a config. Its services refer to networks by name,
// because a recreated network has a new ID.
type revision struct {
	Files []compose.File `json:",omitempty"`
	// Attachments holds the Compose files that those include or extend.
	Attachments []compose.File `json:",omitempty"`
	Services    map[string]swarm.ServiceSpec
	// Corrected names the services whose files were read by the Compose specification; see ADR 34.
	Corrected []string `json:",omitempty"`
	// FollowsFailure means that the revision before this one did not go live; see [latestHasFailed]. A config cannot be
	// changed, and the client that saved that one may not have waited.
	FollowsFailure bool `json:",omitempty"`
	// Commit is set if the leader has deployed the revision from Git.
	Commit *cluster.Commit `json:",omitempty"`

	number  int
	id      string // ID of the config
	created time.Time
}

// listRevisions returns a stack's revisions, oldest first.
func listRevisions(ctx context.Context, api client.APIClient, stack string) ([]revision, error) {
	list, err := api.ConfigList(ctx, client.ConfigListOptions{Filters: stackFilter(stack).Add("label", labelRevision)})
	if err != nil {
		return nil, err
	}

	var out []revision
	for _, c := range list.Items {
		r := revision{id: c.ID, created: c.CreatedAt}
		r.number, err = strconv.Atoi(c.Spec.Labels[labelRevision])
		if err != nil {
			continue // not one of ours
		}
		if len(c.Spec.Data) == 0 {
			return nil, errdefs.ErrPermissionDenied.WithMessage(fmt.Sprintf(
				"the revisions of stack %s hold its values: ask an admin for the role operator:%[1]s", stack))
		}
		if err := json.Unmarshal(c.Spec.Data, &r); err != nil {
			return nil, fmt.Errorf("reading config %s, which is revision %d of stack %s: %w",
				c.Spec.Name, r.number, stack, err)
		}

		out = append(out, r)
	}

	slices.SortFunc(out, func(a, b revision) int { return cmp.Compare(a.number, b.number) })
	return out, nil
}

// currentSpecs returns the portable specs of the stack's services, by name. A service whose failure_action has undone
// its update already has lost that spec, and gets the one in sent.
func currentSpecs(
	ctx context.Context,
	api client.APIClient,
	stack string,
	sent map[string]swarm.ServiceSpec,
) (map[string]swarm.ServiceSpec, error) {
	services, err := listServices(ctx, api, stack)
	if err != nil {
		return nil, err
	}

	names, err := listNetworkNames(ctx, api)
	if err != nil {
		return nil, err
	}

	out := map[string]swarm.ServiceSpec{}
	for name, s := range services {
		spec, wasSent := sent[name]
		if !wasSent || !rolledItselfBack(&s) {
			spec = s.Spec
		}
		out[name] = portableSpec(spec, names)
	}

	return out, nil
}

// listNetworkNames returns the names of all networks by their IDs.
func listNetworkNames(ctx context.Context, api client.APIClient) (map[string]string, error) {
	networks, err := api.NetworkList(ctx, client.NetworkListOptions{})
	names := map[string]string{}
	for _, n := range networks.Items {
		names[n.ID] = n.Name
	}
	return names, err
}

// findRevisionOf returns the number of the newest revision that has the task templates of these specs, or 0.
func findRevisionOf(ctx context.Context, api client.APIClient, all []revision, specs []swarm.ServiceSpec) (int, error) {
	names, err := listNetworkNames(ctx, api)
	if err != nil {
		return 0, err
	}

	for _, r := range slices.Backward(all) {
		if !slices.ContainsFunc(specs, func(s swarm.ServiceSpec) bool { return !r.hasTemplateOf(s, names) }) {
			return r.number, nil
		}
	}

	return 0, nil
}

// hasTemplateOf reports whether r gives the service the task template that spec has.
func (r revision) hasTemplateOf(spec swarm.ServiceSpec, networkNames map[string]string) bool {
	return equalSpecs(
		map[string]swarm.ServiceSpec{"": {TaskTemplate: portableSpec(spec, networkNames).TaskTemplate}},
		map[string]swarm.ServiceSpec{"": {TaskTemplate: r.Services[spec.Name].TaskTemplate}})
}

// portableSpec returns s with network IDs replaced by names. It clears the ForceUpdate counter, which is not
// configuration.
func portableSpec(s swarm.ServiceSpec, names map[string]string) swarm.ServiceSpec {
	s.TaskTemplate.ForceUpdate = 0
	s.TaskTemplate.Networks = slices.Clone(s.TaskTemplate.Networks)
	for i, n := range s.TaskTemplate.Networks {
		s.TaskTemplate.Networks[i].Target = cmp.Or(names[n.Target], n.Target)
	}
	return s
}

// checkRevisionSize refuses a stack whose services would not fit into a revision. It looks at a dry run's copy, so that
// the refusal comes before any change.
func (d *deployment) checkRevisionSize(ctx context.Context) error {
	if !d.cli.InDryRun() {
		return nil
	}

	specs, err := currentSpecs(ctx, d.cli.Client(), d.stack.Name, nil)
	if err != nil {
		return err
	}

	data, err := json.Marshal(revision{Services: specs, Corrected: slices.Collect(maps.Keys(specs))})
	if size := len(data) + len(specs)*digestRoom; size >= maxRevisionSize {
		return fmt.Errorf("the services of stack %s take %d KB, and a revision may have %d KB:\n"+
			"move long values into configs, or split the stack", d.stack.Name, size>>10, maxRevisionSize>>10)
	}
	return err
}

// saveRevision stores the stack's current services in r as a new revision, unless they equal the latest one's. At
// first r has those that were just sent. It removes the oldest revisions beyond maxRevisions, and returns the number of
// the latest.
func saveRevision(ctx context.Context, dockerCLI command.Cli, stack string, r revision) (int, error) {
	api := dockerCLI.Client()
	all, err := listRevisions(ctx, api, stack)
	if err != nil {
		return 0, err
	}

	specs, err := currentSpecs(ctx, api, stack, r.Services)
	if err != nil {
		return 0, err
	}

	next := 1
	if len(all) > 0 {
		last := all[len(all)-1]
		if equalSpecs(last.Services, specs) {
			return last.number, nil
		}

		next = last.number + 1
	}

	r.Services = specs
	r.Corrected = slices.DeleteFunc(slices.Sorted(maps.Keys(specs)), func(name string) bool {
		return !slices.Contains(r.Corrected, name)
	})
	data, err := json.Marshal(r)
	if len(data) >= maxRevisionSize && len(r.Files) > 0 {
		fmt.Fprintf(dockerCLI.Err(), "WARNING: revision %d is saved without its files, which are too large\n", next)
		r.Files, r.Attachments = nil, nil
		data, err = json.Marshal(r)
	}
	if err != nil {
		return 0, err
	}

	spec := swarm.ConfigSpec{Data: data}
	spec.Name = fmt.Sprintf("%s.revision.%d", stack, next)
	spec.Labels = map[string]string{
		convert.LabelNamespace: stack,
		labelRevision:          strconv.Itoa(next),
		cluster.LabelKeeps:     strings.Join(keptIDs(specs), ","),
	}
	if _, err := api.ConfigCreate(ctx, client.ConfigCreateOptions{Spec: spec}); err != nil {
		if now, _ := listRevisions(ctx, api, stack); len(now) > 0 && now[len(now)-1].number >= next {
			return saveRevision(ctx, dockerCLI, stack, r) // another deploy has taken the number
		}
		return 0, fmt.Errorf("saving revision %d of stack %s: %w", next, stack, err)
	}

	for len(all) >= maxRevisions {
		_, err := api.ConfigRemove(ctx, all[0].id, client.ConfigRemoveOptions{})
		if err != nil && !errdefs.IsNotFound(err) {
			return 0, fmt.Errorf("removing revision %d of stack %s: %w", all[0].number, stack, err)
		}

		all = all[1:]
	}

	return next, nil
}

// equalSpecs compares specs by their JSON form, in which omitted and empty fields are equal.
func equalSpecs(a, b map[string]swarm.ServiceSpec) bool {
	return maps.EqualFunc(a, b, func(a, b swarm.ServiceSpec) bool {
		one, err1 := comparableForm(a)
		other, err2 := comparableForm(b)
		return err1 == nil && err2 == nil && reflect.DeepEqual(one, other)
	})
}

// comparableForm returns a spec as decoded JSON, with the defaults that a daemon shows and a file may lack.
func comparableForm(spec swarm.ServiceSpec) (out any, err error) {
	spec.TaskTemplate = cluster.WithShownDefaults(spec.TaskTemplate)
	text, err := json.Marshal(spec)
	if err == nil {
		err = json.Unmarshal(text, &out)
	}
	return out, err
}

func newHistoryCommand(dockerCLI command.Cli) *cobra.Command {
	var show int
	cmd := managerCommand(&cobra.Command{
		Use:   "history [OPTIONS] STACK",
		Short: "List the revisions of a stack",
		Long: `List the revisions of a stack, newest first.

Each deploy or rollback that changes the stack creates a revision. The last 10
are kept.`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			all, err := listRevisions(cmd.Context(), dockerCLI.Client(), args[0])
			if err != nil {
				return err
			}
			if len(all) == 0 {
				return errNoRevisions(args[0])
			}
			if show != 0 {
				return showFiles(dockerCLI, args[0], all, show)
			}

			return printHistory(cmd.Context(), dockerCLI, args[0], all)
		},
	})
	cmd.Flags().IntVar(&show, "show", 0, "Print the Compose files of a revision")
	return cmd
}

func printHistory(ctx context.Context, dockerCLI command.Cli, stack string, all []revision) error {
	services, err := listServices(ctx, dockerCLI.Client(), stack)
	if err != nil {
		return err
	}

	hasFailed, err := latestHasFailed(ctx, dockerCLI, all, services)
	if err != nil {
		return err
	}

	w := tabwriter.NewWriter(dockerCLI.Out(), 10, 1, 3, ' ', 0)
	fmt.Fprint(w, "REVISION\tCREATED\tSERVICES\tFILES")
	separator := "\t"
	hasCommits := slices.ContainsFunc(all, func(r revision) bool { return r.Commit != nil })
	if hasCommits {
		fmt.Fprint(w, "\tCOMMIT")
		separator = " "
	}

	fmt.Fprintln(w)
	for _, r := range slices.Backward(all) {
		age := units.HumanDuration(time.Since(r.created))
		fmt.Fprintf(w, "%d\t%s ago\t%d\t%d", r.number, age, len(r.Services), len(r.Files))

		note := ""
		if hasFailed {
			note = "(did not go live)"
		}
		if hasCommits {
			commit := cmp.Or(r.Commit, &cluster.Commit{ID: "-"})
			fmt.Fprint(w, "\t", commit.ShortID())
			note = cmp.Or(note, shortenSubject(commit.Subject))
		}
		if note != "" {
			fmt.Fprint(w, separator, note)
		}

		fmt.Fprintln(w)
		hasFailed = r.FollowsFailure
	}

	return w.Flush()
}

// shortenSubject cuts a commit's subject to what fits into a line of the history.
func shortenSubject(subject string) string {
	const width = 18
	letters := []rune(daemon.Printable(subject))
	if len(letters) > width {
		letters = append(letters[:width-1], '…')
	}
	return string(letters)
}

func showFiles(dockerCLI command.Cli, stack string, all []revision, number int) error {
	r, err := findRevision(stack, all, number)
	if err != nil {
		return err
	}
	if len(r.Files) == 0 {
		return fmt.Errorf("revision %d of stack %s was not made from files", number, stack)
	}

	for _, f := range slices.Concat(r.Files, r.Attachments) {
		fmt.Fprintf(dockerCLI.Out(), "# %s\n%s", f.Name, f.Text)
	}

	return nil
}

func errNoRevisions(stack string) error {
	return fmt.Errorf("stack %s has no revision: revisions are made by `shoal deploy` and `shoal stack deploy`",
		stack)
}

// findRevision returns the revision with the given number.
func findRevision(stack string, all []revision, number int) (revision, error) {
	i := slices.IndexFunc(all, func(r revision) bool { return r.number == number })
	if i < 0 {
		numbers := make([]string, 0, len(all))
		for _, r := range all {
			numbers = append(numbers, strconv.Itoa(r.number))
		}

		return revision{}, fmt.Errorf("stack %s has no revision %d: there are %v", stack, number, numbers)
	}

	return all[i], nil
}

// applyRevision updates, creates and removes services until the stack matches r. The networks, secrets and configs
// they use must exist. choose picks their versions. No pre_start step runs.
func applyRevision(ctx context.Context, dockerCLI command.Cli, stack string, r revision, choose versionChoice) error {
	ctx = daemon.WithSwitch(ctx, shoalapi.HeaderRollback)
	api := dockerCLI.Client()
	services, err := listServices(ctx, api, stack)
	if err != nil {
		return err
	}

	restore := func(name string) error {
		spec, err := resolveReferences(ctx, r.Services[name], choose)
		if err != nil {
			return fmt.Errorf("service %s: %w", name, err)
		}

		warnings, err := restoreService(ctx, dockerCLI, spec, services[name])
		for _, warning := range warnings {
			fmt.Fprintln(dockerCLI.Err(), warning)
		}
		if err != nil {
			return fmt.Errorf("service %s: %w", name, err)
		}
		return nil
	}

	var errs []error
	var postponed []string // the other changes may make room for them in the total of a policy
	for _, name := range slices.Sorted(maps.Keys(r.Services)) {
		if err := restore(name); errdefs.IsConflict(err) {
			postponed = append(postponed, name)
		} else {
			errs = append(errs, err)
		}
	}

	for _, name := range slices.Sorted(maps.Keys(services)) {
		if _, ok := r.Services[name]; !ok {
			fmt.Fprintln(dockerCLI.Out(), "Removing service", name)
			if _, err := api.ServiceRemove(ctx, services[name].ID, client.ServiceRemoveOptions{}); err != nil {
				errs = append(errs, fmt.Errorf("service %s: %w", name, err))
			}
		}
	}

	for _, name := range postponed {
		errs = append(errs, restore(name))
	}
	return errors.Join(errs...)
}

// restoreService updates old to spec, or creates the service if old is zero. It returns the daemon's warnings.
func restoreService(
	ctx context.Context,
	dockerCLI command.Cli,
	spec swarm.ServiceSpec,
	old swarm.Service,
) ([]string, error) {
	if old.ID == "" {
		fmt.Fprintln(dockerCLI.Out(), "Creating service", spec.Name)
		created, err := dockerCLI.Client().ServiceCreate(ctx, client.ServiceCreateOptions{Spec: spec})
		return created.Warnings, err
	}

	fmt.Fprintf(dockerCLI.Out(), "Updating service %s (id: %s)\n", spec.Name, old.ID)
	spec.TaskTemplate.ForceUpdate = old.Spec.TaskTemplate.ForceUpdate
	options := client.ServiceUpdateOptions{Version: old.Version, Spec: spec}
	updated, err := dockerCLI.Client().ServiceUpdate(ctx, old.ID, options)
	return updated.Warnings, err
}
