package control

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/monitor/alertrules"
)

// These limits bound the time of a check of all rules, and the size of its plan.
const (
	maxAlertRules = 100
	maxReceivers  = 20
	maxSilences   = 200
)

// Alerts lists the firing and pending alerts and, if withCleared is set, the recently cleared ones.
func (c *Control) Alerts(ctx context.Context, withCleared bool) (*cluster.AlertList, error) {
	m, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	list := snap.Alerts(m.Store.Now(), withCleared)
	if isStale(ctx) {
		list.Warnings = append(list.Warnings, "no rule is checked without a leader: see 'shoal swarm health'")
		m.addUnrecordedAlert(snap, &list)
	}
	return new(visible.To(ctx).Alerts(list)), nil
}

// addUnrecordedAlert puts the alert about the current outage first. It replaces an older one about the same subject.
func (m *Manager) addUnrecordedAlert(snap *store.Snapshot, list *cluster.AlertList) {
	if m.UnrecordedAlert == nil {
		return
	}

	outage := m.UnrecordedAlert()
	if outage == nil {
		return
	}

	list.Alerts = slices.DeleteFunc(list.Alerts, func(a cluster.AlertStatus) bool {
		return a.Rule == outage.Rule && a.Subject.ID == outage.Subject.ID && !a.Cleared()
	})
	status := cluster.AlertStatus{AlertInfo: *outage, SilencedBy: snap.SilencedBy(outage, list.Now)}
	list.Alerts = slices.Insert(list.Alerts, 0, status)
}

// AlertRules lists the built-in rules, then those of users.
func (c *Control) AlertRules(ctx context.Context) (rules []cluster.AlertRuleStatus, err error) {
	_, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	for _, r := range alertrules.All(snap) {
		status := r.AlertRuleStatus
		status.Warning = warnOfAlertNames(snap, cluster.SilenceSpec{Service: r.Spec.Service, Node: r.Spec.Node})
		rules = append(rules, status)
	}
	return rules, nil
}

// CreateAlertRule adds a rule and returns its ID, which is its name.
func (c *Control) CreateAlertRule(ctx context.Context, spec cluster.AlertRuleSpec) (string, error) {
	spec.Level = cmp.Or(spec.Level, cluster.AlertWarning)
	return spec.Name, c.Write(ctx, func(tx *store.Tx) error {
		if _, ok := alertrules.Find(tx.Snapshot, spec.Name); ok {
			return errdefs.ErrAlreadyExists.WithMessage(
				"rule " + spec.Name + " already exists: change it with 'shoal alert rule update'")
		}
		if err := checkRoom[*cluster.AlertRule](tx, "rules", maxAlertRules); err != nil {
			return err
		}
		return putAlertRule(tx, spec)
	})
}

// UpdateAlertRule replaces the settings of a rule, which may be built in. An empty level keeps the current one.
func (c *Control) UpdateAlertRule(ctx context.Context, name string, spec cluster.AlertRuleSpec) error {
	return c.Write(ctx, func(tx *store.Tx) error {
		old, ok := alertrules.Find(tx.Snapshot, name)
		if !ok {
			return notFound("rule", name)
		}
		if spec.Name != name {
			return invalidArgument("rule %s cannot be renamed to %q: create a new one", name, spec.Name)
		}

		updated := spec
		updated.Level = cmp.Or(spec.Level, old.Spec.Level)
		return putAlertRule(tx, updated)
	})
}

func putAlertRule(tx *store.Tx, spec cluster.AlertRuleSpec) error {
	if err := spec.Validate(); err != nil {
		return err
	}
	if err := alertrules.CheckCondition(spec); err != nil {
		return invalidArgument("%s", err)
	}

	if old, ok := store.Get[*cluster.AlertRule](tx.Snapshot, spec.Name); ok {
		tx.Write(store.PutSpec(&cluster.AlertRule{Meta: old.Meta, Spec: spec}))
	} else {
		tx.Write(store.Create(&cluster.AlertRule{Spec: spec}))
	}
	return nil
}

// RemoveAlertRule removes a user's rule, or resets a built-in one to its defaults.
func (c *Control) RemoveAlertRule(ctx context.Context, name string) error {
	return c.Write(ctx, func(tx *store.Tx) error {
		if r, ok := store.Get[*cluster.AlertRule](tx.Snapshot, name); ok {
			tx.Write(store.Delete(r))
			return nil
		}
		if _, ok := alertrules.Find(tx.Snapshot, name); ok {
			return invalidArgument("rule %s is built in and has its defaults: "+
				"turn it off with 'shoal alert rule update %[1]s --off'", name)
		}
		return notFound("rule", name)
	})
}

// Silences lists the silences that have not ended, in the order in which they will.
func (c *Control) Silences(ctx context.Context) (active []cluster.Silence, err error) {
	m, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	view := visible.To(ctx)
	for s := range visible.List[*cluster.Silence](view, snap) {
		if m.Store.Now().Before(s.Until) {
			active = append(active, visible.Public(view, *s))
		}
	}

	slices.SortStableFunc(active, func(a, b cluster.Silence) int { return a.Until.Compare(b.Until) })
	return active, nil
}

// CreateSilence starts a silence and returns its ID.
func (c *Control) CreateSilence(ctx context.Context, spec cluster.SilenceSpec) (string, error) {
	m, err := c.ActiveManager()
	if err != nil {
		return "", err
	}
	if err := spec.Validate(); err != nil {
		return "", err
	}

	id := once.RecordID(ctx)
	return id, c.Write(ctx, func(tx *store.Tx) error {
		s := &cluster.Silence{ID: id, Spec: spec, Until: m.Store.Now().Add(spec.For)}
		if err := checkCreation(ctx, tx.Snapshot, s); err != nil {
			return err
		}

		who, isFenced := fencedPerson(ctx)
		s.HeedsCase = isFenced && !who.May(roles.Operate, "")
		if err := checkAlertNames(tx.Snapshot, s); err != nil {
			return err
		}
		if err := checkRoom[*cluster.Silence](tx, "silences", maxSilences); err != nil {
			return err
		}

		tx.Write(store.Create(s))
		return nil
	})
}

// checkAlertNames returns an error if one of the names does not exist, since a typo would go unnoticed until the
// pager rings, or fails to. A pattern with * may wait for what it matches.
func checkAlertNames(snap *store.Snapshot, silence *cluster.Silence) error {
	names := silence.Spec
	var rules, stacks, services, nodes []string
	for _, r := range alertrules.All(snap) {
		rules = append(rules, r.Spec.Name)
	}
	for s := range store.List[*cluster.Service](snap) {
		stack := s.Spec.Labels[cluster.LabelStack]
		if silence.CoversStack(stack) {
			stacks = append(stacks, stack)
			services = append(services, s.Spec.Name)
		}
	}
	for n := range store.List[*cluster.Node](snap) {
		nodes = append(nodes, nodeName(n))
	}

	check := func(kind, pattern string, names []string) error {
		matches := func(name string) bool { return cluster.MatchesName(pattern, name) }
		if pattern == "" || strings.Contains(pattern, "*") || slices.ContainsFunc(names, matches) {
			return nil
		}
		return invalidArgument("no %s is named %s: for one that does not exist yet, give '%[2]s*'", kind, pattern)
	}

	return cmp.Or(check("rule", names.Rule, rules), check("stack", names.Stack, stacks),
		check("service", names.Service, services), check("node", names.Node, nodes))
}

// warnOfAlertNames is [checkAlertNames] for settings that may come before what they name, or outlive it.
func warnOfAlertNames(snap *store.Snapshot, names cluster.SilenceSpec) string {
	if names == (cluster.SilenceSpec{}) {
		return ""
	}
	if err := checkAlertNames(snap, &cluster.Silence{Spec: names}); err != nil {
		return err.Error()
	}
	return ""
}

// RemoveSilence ends a silence early.
func (c *Control) RemoveSilence(ctx context.Context, ref string) error {
	return c.Write(ctx, func(tx *store.Tx) error {
		s, err := findVisible(ctx, tx.Snapshot, "silence", ref, (*cluster.Silence).Key)
		if err != nil {
			return err
		}

		tx.Write(store.Delete(s))
		return nil
	})
}

func checkRoom[T cluster.Object](tx *store.Tx, kinds string, limit int) error {
	if len(slices.Collect(store.List[T](tx.Snapshot))) >= limit {
		return invalidArgument("a swarm can have %d %s: remove one first", limit, kinds)
	}
	return nil
}
