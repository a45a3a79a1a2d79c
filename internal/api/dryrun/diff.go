package dryrun

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/service"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/lib/composekey"
	"shoal.dev/shoal/internal/monitor/alertrules"
)

// The kinds of change that get notes from the stand-ins.
const (
	kindVolume   = "volume"
	kindPlace    = "backup place"
	kindZone     = "DNS zone"
	kindEdge     = "edge"
	kindConsole  = "console"
	kindReceiver = "alert receiver"
)

// wording is how the fields of a change are named, and their values spelled.
type wording int

const (
	byJSONPaths   wording = iota // exact, for programs
	byFieldNames                 // for people
	byComposeKeys                // the same, but a service's settings have their keys in a Compose file
)

// comparison finds the changes from before to after.
type comparison struct {
	before, after *store.Snapshot
	wording       wording
	operator      *roles.Person // who reads them; nil for an admin
}

// listChanges returns the changes, grouped by kind and sorted by name.
func (c comparison) listChanges() ([]shoalapi.DryRunChange, error) {
	var out []shoalapi.DryRunChange
	add := func(changes []shoalapi.DryRunChange, err error) error {
		slices.SortStableFunc(changes, func(a, b shoalapi.DryRunChange) int {
			return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
		})
		out = append(out, changes...)
		return err
	}

	err := cmp.Or(
		add(c.diffVariables(), nil),
		add(diffRecords(c, "network", func(n *cluster.Network) (string, any) { return n.Spec.Name, n.Spec })),
		add(diffRecords(c, "secret", summarizeSecret)),
		add(diffRecords(c, "config", summarizeConfig)),
		add(diffRecords(c, "image", c.summarizeImage)),
		add(diffRecords(c, "registry login", c.summarizeLogin)),
		add(diffRecords(c, "policy", summarizePolicy)),
		add(diffRecords(c, "previews of", summarizePreviewRules)),
		add(diffRecords(c, "preview", summarizePreview)),
		add(c.diffProtections(), nil),
		add(c.diffIgnoredFiles(), nil),
		add(diffRecords(c, "maintenance of", summarizeMaintenance)),
		add(c.listEndedRestrictions(), nil),
		add(c.listUnlocked(), nil),
		add(c.diffSleep(), nil),
		add(c.diffServices()),
		add(c.diffVolumes()),
		add(c.diffNodes()),
		add(diffRecords(c, kindPlace, summarizePlace)),
		add(diffRecords(c, kindEdge, summarizeEdge)),
		add(diffRecords(c, "certificate", summarizeCertificate)),
		add(diffRecords(c, kindZone, func(z *cluster.DNSZone) (string, any) { return z.Spec.Name, z.Spec })),
		add(diffRecords(c, "following", summarizeFollow)),
		add(c.diffAlertRules()),
		add(diffRecords(c, kindReceiver, func(r *cluster.Receiver) (string, any) { return r.Spec.Name, r.Spec })),
		add(diffRecords(c, "alert silence", func(s *cluster.Silence) (string, any) {
			return s.Spec.Covered(), s.Spec
		})),
		add(diffRecords(c, kindConsole, summarizeConsole)),
		add(c.diffAccounts()),
		add(c.listEndedSessions(), nil),
		add(c.diffJoinTokens(), nil),
		add(diffRecords(c, "swarm", c.summarizeSwarm)),
	)
	return c.addLevel(out), err
}

// diffServices returns the service changes with their effect on tasks. It includes services without a changed field
// which would be rebalanced, promoted, get new tasks, or run again: updating a job starts a run.
func (c comparison) diffServices() ([]shoalapi.DryRunChange, error) {
	out, err := diffRecords(c, "service", c.summarizeService)
	for s := range store.List[*cluster.Service](c.after) {
		if slices.ContainsFunc(out, func(change shoalapi.DryRunChange) bool { return change.ID == s.ID }) {
			continue
		}

		change := shoalapi.DryRunChange{Kind: "service", ID: s.ID, Name: s.Spec.Name}
		switch old, existed := store.Get[*cluster.Service](c.before, s.ID); {
		case startsJobRun(c.before, s):
			change.Action = "update"
		case existed && old != s && !cluster.SameTasks(&old.Spec, &s.Spec): // a copy shares the unwritten records
			change.Action = "update"
			change.Notes = []string{"Only the order of a list changes, such as that of its mounts or secrets."}
		case existed && old.AwaitsPromotion() && !s.AwaitsPromotion():
			change.Action = "promote"
		case existed && s.Rebalancing && !old.Rebalancing:
			change.Action = "rebalance"
			change.Notes = []string{
				"Its tasks would move until they are spread as new ones would be.",
				"Not checked: which tasks that are, if any.",
			}
		default:
			continue
		}
		out = append(out, change)
	}

	for i := range out {
		out[i].Tasks = countTaskChanges(c.before, c.after, out[i].ID)
		out[i].Notes = append(out[i].Notes, describeStay(c.before, c.after, out[i].ID)...)
		out[i].Notes = append(out[i].Notes, describeFailover(c.before, c.after, out[i].ID)...)
		out[i].Notes = append(out[i].Notes, describeSharing(c.before, c.after, out[i].ID)...)
		out[i].Notes = append(out[i].Notes, describeUpdateOrder(c.after, out[i])...)
		out[i].Notes = append(out[i].Notes, describeHold(c.after, out[i].ID)...)
		out[i].Notes = append(out[i].Notes, describeCanaries(c.before, c.after, out[i].ID)...)
	}

	return out, err
}

func (c comparison) summarizeService(s *cluster.Service) (name string, summary any) {
	spec := s.Spec
	if _, existed := store.Get[*cluster.Service](c.before, s.ID); existed { // clients send the defaults back
		spec.TaskTemplate = cluster.WithShownDefaults(spec.TaskTemplate)
	} else if c.wording != byJSONPaths {
		spec.TaskTemplate.Networks = withoutOwnAlias(&spec)
	}
	return spec.Name, spec
}

// withoutOwnAlias returns a service's networks without the alias that a stack gives it on each: its name in the file.
func withoutOwnAlias(spec *swarm.ServiceSpec) []swarm.NetworkAttachmentConfig {
	isOwn := func(alias string) bool { return spec.Labels[cluster.LabelStack]+"_"+alias == spec.Name }
	networks := slices.Clone(spec.TaskTemplate.Networks)
	for i, n := range networks {
		networks[i].Aliases = slices.DeleteFunc(slices.Clone(n.Aliases), isOwn)
	}
	return networks
}

// diffAlertRules shows a built-in rule as updated. Its record exists only while it differs from the default.
func (c comparison) diffAlertRules() ([]shoalapi.DryRunChange, error) {
	out, err := diffRecords(c, "alert rule", func(r *cluster.AlertRule) (string, any) { return r.Spec.Name, r.Spec })
	for i, change := range out {
		from, existed := alertrules.Find(c.before, change.Name)
		if to, exists := alertrules.Find(c.after, change.Name); existed && exists && err == nil {
			out[i].Action = "update"
			out[i].Fields, err = c.diffSummaries(from.Spec, to.Spec)
		}
	}
	return out, err
}

func summarizeSecret(s *cluster.Secret) (name string, summary any) {
	spec := s.Spec
	spec.Data = nil
	return spec.Name, spec
}

// configSummary has the size of a config's contents, which can be long, in their place. `config inspect` shows them.
type configSummary struct {
	swarm.ConfigSpec
	Bytes int
}

func summarizeConfig(c *cluster.Config) (name string, summary any) {
	spec := c.Spec
	spec.Data = nil
	return spec.Name, configSummary{spec, len(c.Spec.Data)}
}

func (c comparison) summarizeImage(i *cluster.Image) (name string, summary any) {
	if c.operator != nil { // other stacks may have an equal image
		i = i.WithNames(func(name string) bool { return c.operator.MayNameImage(name, i.Stack) })
	}
	return i.DisplayName(), struct{ Names string }{strings.Join(i.Names, ", ")}
}

func summarizePolicy(p *cluster.Policy) (name string, summary any) {
	s := &p.Spec
	return s.Stacks, struct {
		Default, Total              cluster.Amounts
		Nodes, Hosts, Ports, Egress string
		HostPaths                   string
	}{
		s.Default, s.Total,
		strings.Join(s.Constraints, ", "), strings.Join(s.Hosts, ", "), strings.Join(s.Ports, ", "), s.Egress,
		strings.Join(s.HostPaths, ", "),
	}
}

func summarizeEdge(e *cluster.Edge) (name string, summary any) {
	return "", struct {
		Enabled bool
		cluster.EdgeSpec
	}{e.Enabled, e.Spec}
}

func summarizeCertificate(c *cluster.OwnCertificate) (name string, summary any) {
	return c.Secret, struct{ Names, Issuer, Expires string }{
		strings.Join(c.Names, ", "), c.Issuer, c.NotAfter.UTC().Format(time.DateOnly),
	}
}

func summarizeConsole(c *cluster.Console) (name string, summary any) {
	return "", struct {
		Enabled bool
		cluster.ConsoleSpec
		RequiresSecondFactor bool `json:",omitempty"`
	}{c.Enabled, c.Spec, c.RequiresSecondFactor}
}

// markNew stands for a secret value in a summary. It says only whether that has been replaced.
func markNew(isNew bool) string {
	if isNew {
		return "(new)"
	}
	return ""
}

// diffAccounts shows the accounts of tokens as tokens.
func (c comparison) diffAccounts() ([]shoalapi.DryRunChange, error) {
	out, err := diffRecords(c, "user", c.summarizeAccount)
	for i := range out {
		if name, ok := strings.CutPrefix(out[i].Name, cluster.TokenPrefix); ok {
			out[i].Kind = "token"
			out[i].Name = name
		}
	}
	return out, err
}

func (c comparison) summarizeAccount(a *cluster.Account) (name string, summary any) {
	if a.IsToken() {
		return a.ID, struct{ Roles, Expires string }{cluster.FormatGrants(a.Grants), a.ExpiresAt.Format(time.DateOnly)}
	}

	if a.CI != nil {
		return a.ID, struct {
			Roles string
			cluster.CITrust
		}{cluster.FormatGrants(a.Grants), *a.CI}
	}

	old, existed := store.Get[*cluster.Account](c.before, a.ID)
	out := struct{ Roles, Password, Invitation, SecondFactor string }{
		Roles:      cluster.FormatGrants(a.Grants),
		Invitation: markNew(a.Invitation != "" && (!existed || a.Invitation != old.Invitation)),
	}
	if a.PasswordHash != "" {
		out.Password = "(set)"
	}
	if a.SecondFactor != nil {
		out.SecondFactor = "(set)"
	}
	return a.ID, out
}

// listEndedSessions leaves out the IDs, which are derived from the sessions' keys.
func (c comparison) listEndedSessions() (out []shoalapi.DryRunChange) {
	for s := range store.List[*cluster.Session](c.before) {
		if _, ok := store.Get[*cluster.Session](c.after, s.ID); !ok && !s.IsToken() {
			out = append(out, shoalapi.DryRunChange{Kind: "session", Action: "remove", Name: s.Name})
		}
	}
	return out
}

func (c comparison) summarizeSwarm(s *cluster.Swarm) (name string, summary any) {
	old := c.before.Swarm()
	out := struct {
		swarm.Spec
		WorkerToken, ManagerToken, UnlockKey, RootCA string
	}{
		Spec:         s.Spec,
		WorkerToken:  markNew(s.JoinTokens.Worker != old.JoinTokens.Worker),
		ManagerToken: markNew(s.JoinTokens.Manager != old.JoinTokens.Manager),
		RootCA:       markNew(s.RootRotationInProgress && !old.RootRotationInProgress),
	}
	out.CAConfig.SigningCAKey = ""

	if key := findUnlockKey(c.after); s != old && len(key) > 0 {
		out.UnlockKey = markNew(!bytes.Equal(key, findUnlockKey(c.before)))
	}
	return s.Spec.Name, out
}

func findUnlockKey(snap *store.Snapshot) []byte {
	if k, ok := store.Get[*cluster.UnlockKey](snap, cluster.SingletonID); ok {
		return k.Bytes
	}
	return nil
}

// addLevel adds the end of an upgrade.
func (c comparison) addLevel(changes []shoalapi.DryRunChange) []shoalapi.DryRunChange {
	from, to := c.before.Swarm().Level, c.after.Swarm().Level
	if from == to {
		return changes
	}

	return append(changes, shoalapi.DryRunChange{
		Kind:   "swarm",
		Action: "update",
		ID:     c.after.Swarm().ID,
		Name:   c.after.Swarm().Spec.Name,
		Fields: []shoalapi.DryRunField{{Path: "Level", From: fmt.Sprint(from), To: fmt.Sprint(to)}},
		Notes:  []string{"Managers could no longer be downgraded."},
	})
}

// startsJobRun reports whether s is a job that has started a run since before. A scheduled job does not start one
// until it is due.
func startsJobRun(before *store.Snapshot, s *cluster.Service) bool {
	if s.JobStatus == nil {
		return false
	}
	old, ok := store.Get[*cluster.Service](before, s.ID)
	if !ok || old.JobStatus == nil {
		return !s.JobStatus.LastExecution.IsZero()
	}
	return s.JobStatus.JobIteration != old.JobStatus.JobIteration
}

// diffSummaries returns the fields that differ. from is nil for a new record.
func (c comparison) diffSummaries(from, to any) ([]shoalapi.DryRunField, error) {
	exact, err := diffFields(from, to)
	if err != nil || c.wording == byJSONPaths || len(exact) == 0 {
		return exact, err
	}

	d := newDescriber(to, c.wording, c.after, c.before)
	if from == nil {
		return listNew(d.describe(to)), nil
	}
	if fields := compareParts(d.describe(from), d.describe(to), ""); len(fields) > 0 {
		return fields, nil
	}

	// What the wording leaves out is all that differs, and may be why tasks are replaced.
	for i, f := range exact {
		exact[i].From, exact[i].To = d.findName(f.From), d.findName(f.To)
		if d.usesComposeKeys {
			exact[i].Path = composekey.Of(f.Path)
		}
	}
	return exact, nil
}

// diffRecords returns the changes to records of type T. summarize returns a record's name and the part to compare,
// which must hold no secret.
func diffRecords[T cluster.Object](
	c comparison,
	kind string,
	summarize func(T) (name string, summary any),
) ([]shoalapi.DryRunChange, error) {
	var out []shoalapi.DryRunChange
	for o := range store.List[T](c.after) {
		old, existed := store.Get[T](c.before, o.Key())
		if existed && cluster.Object(old) == cluster.Object(o) { // a copy shares the records that it has not written
			continue
		}

		name, to := summarize(o)
		change := shoalapi.DryRunChange{
			Kind:   kind,
			Action: "create",
			ID:     o.Key(),
			Name:   name,
		}
		var from any
		if existed {
			change.Action = "update"
			_, from = summarize(old)
		}

		var err error
		change.Fields, err = c.diffSummaries(from, to)
		if err != nil {
			return nil, err
		}

		if change.Action == "create" || len(change.Fields) > 0 {
			out = append(out, change)
		}
	}

	for o := range store.List[T](c.before) {
		if _, ok := store.Get[T](c.after, o.Key()); !ok {
			name, _ := summarize(o)
			out = append(out, shoalapi.DryRunChange{
				Kind:   kind,
				Action: "remove",
				ID:     o.Key(),
				Name:   name,
			})
		}
	}

	return out, nil
}

// countTaskChanges returns how many of a service's tasks would be started, stopped and replaced.
func countTaskChanges(before, after *store.Snapshot, id string) *shoalapi.DryRunTasks {
	svc, exists := store.Get[*cluster.Service](after, id)
	running, replaced := 0, 0
	for t := range before.TasksByService(id) {
		if !t.WantsToRun() || t.Ended() || exists && t.IsCanary() { // a canary is no replica
			continue
		}

		running++
		if exists && !svc.InCanaryPhase() && !t.MatchesService(svc) && !service.StaysInPlace(after, svc, t) {
			replaced++
		}
	}

	out := &shoalapi.DryRunTasks{Replaced: replaced}
	switch {
	case !exists:
		out.Stopped = running
	case svc.JobStatus != nil:
		out.Runs, out.Replaced = startsJobRun(before, svc), 0 // a run that goes on keeps its tasks
		if out.Runs {
			out.Stopped = running // the remaining tasks of the previous run
		}
	case svc.Spec.Mode.Replicated != nil:
		want := int(svc.Replicas())
		out.Started = max(0, want-running)
		out.Stopped = max(0, running-want)
		out.Replaced = max(0, min(replaced, running-out.Stopped))
	}

	return out
}
