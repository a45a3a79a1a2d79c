package console

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/console/view"
	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
)

// rehearse runs the action on a copy of the records, and sets c.base to the records that were copied.
func (c *call) rehearse(ctx context.Context) (*wire.Preview, error) {
	runs := c.server.cfg.DryRuns
	id, err := runs.Open(ctx)
	if err != nil {
		return nil, err
	}
	defer runs.End(ctx, id)

	before, err := runs.Snapshot(ctx, id)
	if err != nil {
		return nil, err
	}
	c.base = &view.Swarm{Records: before}

	trial := *c
	trial.isDryRun = true
	trial.api.handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.Header.Set(shoalapi.HeaderDryRun, id)
		c.server.cfg.API.ServeHTTP(w, r)
	})
	if _, err := c.action.apply(ctx, &trial); err != nil {
		return nil, err
	}

	return trial.describeDryRun(ctx, id)
}

func (c *call) describeDryRun(ctx context.Context, id string) (*wire.Preview, error) {
	after, err := c.server.cfg.DryRuns.Snapshot(ctx, id)
	if err != nil {
		return nil, err
	}

	changes, err := c.server.cfg.DryRuns.Plan(ctx, id)
	if err != nil {
		return nil, err
	}

	p := &wire.Preview{
		Changes:  view.DescribeChanges(changes, c.base.Records, after),
		Warnings: c.warnings,
		Findings: slices.Clone(c.findings),
	}
	for i, change := range p.Changes {
		if change.Kind == "node" { // an outage must not look like routine
			p.Warnings, p.Changes[i].Notes = append(p.Warnings, change.Notes...), nil
		}
	}

	p.Basis, err = c.hashBasis(changes, p.Changes)
	return p, err
}

// ask adds a finding that the user must accept, by allowing its remedy's value.
func (c *call) ask(code shoalapi.FindingCode, text string, remedy shoalapi.Remedy) {
	f := shoalapi.PlanFinding{
		Code:     code,
		Severity: shoalapi.SeverityQuestion,
		Text:     text,
		Remedy:   remedy,
	}
	if slices.Contains(c.input.Allow, remedy.Allow) {
		f.Severity = shoalapi.SeverityWarning
	}
	c.findings = append(c.findings, f)
}

// checkAccepted returns an error for the first finding that refuses an action, or still waits for the user's consent.
// The user answers a question that has no value to allow by confirming the preview.
func checkAccepted(findings []shoalapi.PlanFinding) error {
	for _, f := range findings {
		switch isOpen := f.Severity == shoalapi.SeverityRefusal || f.Severity == shoalapi.SeverityQuestion; {
		case isOpen && f.Remedy.Allow != "":
			return invalidArgument("nothing was applied, because you have not allowed this: %s", f.Text)
		case f.Severity == shoalapi.SeverityRefusal:
			return invalidArgument("nothing was applied: %s", f.Text)
		}
	}
	return nil
}

// hashBasis leaves out the effects on tasks. Those of a failing service change too often to be confirmed.
func (c *call) hashBasis(changes []shoalapi.DryRunChange, described []wire.Change) (string, error) {
	input := c.input
	input.Basis, input.Allow = "", nil // the user answers the questions after the preview
	basis := []any{input}
	for _, f := range c.findings {
		if f.IsDestructive() {
			basis = append(basis, f.Text)
		}
	}

	versions := specVersions(c.base.Records)
	for _, change := range changes {
		if version, ok := versions[change.ID]; ok {
			basis = append(basis, version)
		}
		if s, ok := store.Get[*cluster.Service](c.base.Records, change.ID); ok && change.Tasks.Runs {
			basis = append(basis, s.JobStatus) // a run leaves the version as it is
		}
	}
	for _, change := range described {
		change.Effect, change.Notes = "", nil
		basis = append(basis, change)
	}

	return hashJSON(basis)
}

func hashJSON(basis any) (string, error) {
	hash := sha256.New()
	err := json.NewEncoder(hash).Encode(basis)
	return hex.EncodeToString(hash.Sum(nil)), err
}

// confirm checks that the action would still do what the user saw, and guards c.api against later changes.
func (c *call) confirm(ctx context.Context) error {
	if c.input.Basis == "" {
		return errNoBasis()
	}

	p, err := c.rehearse(ctx)
	if err != nil {
		return err
	}
	if p.Basis != c.input.Basis {
		return c.refuseOutdated(p)
	}

	if err := checkAccepted(p.Findings); err != nil {
		return err
	}

	c.api.handler = &versionGuard{api: c.api, expected: specVersions(c.base.Records)}
	return nil
}

func errNoBasis() error { return invalidArgument("this action needs the Basis of its preview") }

// refuseOutdated returns the error that makes the page show p instead of the preview that the user has confirmed.
func (c *call) refuseOutdated(p *wire.Preview) error {
	message := c.target.name + " has changed since the preview, so nothing was applied: review the new changes"
	return &wire.Error{Status: http.StatusConflict, Message: message, Preview: p}
}

// specVersions returns the versions of all services and nodes, by ID.
func specVersions(snap *store.Snapshot) map[string]uint64 {
	versions := map[string]uint64{}
	for s := range store.List[*cluster.Service](snap) {
		versions[s.ID] = s.Version.Index
	}
	for n := range store.List[*cluster.Node](snap) {
		versions[n.ID] = n.Version.Index
	}
	return versions
}

// versionGuard refuses to update a service or node from another version than the previewed one. A deploy takes many
// requests, and reads the versions again.
type versionGuard struct {
	api engineClient

	mu       sync.Mutex
	expected map[string]uint64 // by ID
}

func (g *versionGuard) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	dir, verb := path.Split(r.URL.Path)
	if verb != "update" && verb != "rotate" || r.Header.Get(shoalapi.HeaderDryRun) != "" {
		g.api.handler.ServeHTTP(w, r)
		return
	}

	g.mu.Lock()
	defer g.mu.Unlock()

	dir, id := path.Split(path.Clean(dir))
	switch kind := strings.TrimSuffix(path.Base(dir), "s"); {
	case kind == "secret", kind == "config":
		g.serveRotation(w, r)
	case r.URL.Query().Get("version") == fmt.Sprint(g.expected[id]):
		g.api.handler.ServeHTTP(w, r)
	default:
		writeError(w, errdefs.ErrConflict.WithMessage(
			"another user has just changed this "+kind+", so it was left as it is: preview the changes again"))
	}
}

// serveRotation serves the update of a secret or config, and accepts the new versions that this gives to services.
func (g *versionGuard) serveRotation(w http.ResponseWriter, r *http.Request) {
	// If a list fails, the old versions stay expected. That errs on the side of a refusal.
	ctx := context.WithoutCancel(r.Context())
	var before, after []struct {
		ID      string
		Version swarm.Version
	}
	_ = g.api.do(ctx, http.MethodGet, "/services", nil, &before)
	g.api.handler.ServeHTTP(w, r)
	_ = g.api.do(ctx, http.MethodGet, "/services", nil, &after)

	wasExpected := map[string]bool{}
	for _, s := range before {
		wasExpected[s.ID] = s.Version.Index == g.expected[s.ID]
	}
	for _, s := range after {
		if wasExpected[s.ID] {
			g.expected[s.ID] = s.Version.Index
		}
	}
}
