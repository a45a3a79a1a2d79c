package twin

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"
	"golang.org/x/sync/errgroup"
	"golang.org/x/tools/txtar"

	"shoal.dev/shoal/compat/twin/judge"
	"shoal.dev/shoal/lab"
)

var settleTimeout = flag.Duration("settle", 2*time.Minute, "how long the sides may take to agree after a stage")

// crashing is the service of each case that crashes.
const crashing = "app"

// project is a case.
type project struct {
	name     string
	archive  *txtar.Archive
	services map[string]map[string]any
	probed   []string // the services that have $ME
	want     []string // STAGE SERVICE NAME VALUE
	isStack  bool     // `docker stack deploy` takes it too, as a line of its comment says
}

func readProjects(t *testing.T) (all []*project) {
	names, err := filepath.Glob("testdata/*.txt")
	check(t, err)
	for _, name := range names {
		archive, err := txtar.ParseFile(name)
		check(t, err)
		files, err := txtar.FS(archive)
		check(t, err)
		want, err := fs.ReadFile(files, "want")
		check(t, err)
		text, err := fs.ReadFile(files, "compose.yaml")
		check(t, err)

		var file struct{ Services map[string]map[string]any }
		check(t, yaml.Unmarshal(text, &file))
		p := &project{
			name:     strings.TrimSuffix(filepath.Base(name), ".txt"),
			archive:  archive,
			services: file.Services,
			want:     strings.Split(strings.TrimSpace(string(want)), "\n"),
			isStack:  strings.Contains(string(archive.Comment), "\nstack\n"),
		}
		for service, keys := range file.Services {
			if env, _ := keys["environment"].(map[string]any); env["ME"] != nil {
				p.probed = append(p.probed, service)
			}
		}
		all = append(all, p)
	}
	return all
}

func TestCompose(t *testing.T) { runProjects(t, startLab(t), false) }

func TestStack(t *testing.T) { runProjects(t, startLab(t), true) }

func runProjects(t *testing.T, l *twinLab, asStack bool) {
	for _, p := range readProjects(t) {
		if asStack && !p.isStack {
			continue
		}
		t.Run(p.name, func(t *testing.T) {
			t.Parallel()
			newTwins(t, l, p, asStack).runStages(t.Context())
		})
	}
}

// twins is one run of a case.
type twins struct {
	*project
	t             *testing.T
	docker, shoal *side
	asStack       bool
	seen          map[*judge.Allowance]bool
}

func newTwins(t *testing.T, l *twinLab, p *project, asStack bool) *twins {
	tw := &twins{t: t, project: p, asStack: asStack, seen: map[*judge.Allowance]bool{}}
	tw.docker, tw.shoal = newSides(t, l, p, asStack)
	return tw
}

func (tw *twins) runStages(ctx context.Context) {
	up := func(s *side) error {
		_, err := s.run(ctx, s.up)
		return err
	}
	remove := func(s *side) error { return s.remove(ctx) }

	check(tw.t, tw.onBoth(up))
	runs := tw.compare(ctx, "start", nil)
	if !tw.asStack {
		tw.checkNoFindings(ctx)
	}

	_ = tw.onBoth(func(s *side) error { // the command may end with its container, and compare waits for a new run
		_, err := s.run(ctx, s.enter, crashing, "probe crash")
		return err
	})
	tw.compare(ctx, "crash", runs)

	tw.docker.env, tw.shoal.env = append(tw.docker.env, "REV=2"), append(tw.shoal.env, "REV=2")
	check(tw.t, tw.onBoth(up))
	tw.compare(ctx, "change", nil)

	check(tw.t, tw.onBoth(remove))
	check(tw.t, tw.onBoth(up))
	tw.compare(ctx, "again", nil)
	check(tw.t, tw.onBoth(remove))

	for _, d := range judge.Allowed {
		if d.ShownBy == tw.name && !tw.asStack && !tw.seen[d] {
			tw.t.Errorf("the sides no longer differ in %q: remove it from the list", d.Topic)
		}
	}
}

// checkNoFindings checks that Shoal finds nothing wrong with a project that runs as it does under Compose.
func (tw *twins) checkNoFindings(ctx context.Context) {
	out, err := tw.shoal.run(ctx, "shoal status --format json")
	check(tw.t, err)

	var status struct {
		Services []struct {
			Name     string
			Findings []struct{ Message string }
		}
	}
	check(tw.t, json.Unmarshal([]byte(out), &status))
	for _, s := range status.Services {
		if len(s.Findings) > 0 {
			tw.t.Errorf("service %s has the findings %q, want none", s.Name, s.Findings)
		}
	}
}

func (tw *twins) onBoth(do func(*side) error) error {
	var group errgroup.Group
	group.Go(func() error { return do(tw.docker) })
	group.Go(func() error { return do(tw.shoal) })
	return group.Wait()
}

// compare waits until the sides agree, and the crashing service has none of the ended runs. It returns its runs.
func (tw *twins) compare(ctx context.Context, stage string, ended []string) (runs []string) {
	ctx, cancel := context.WithTimeout(ctx, *settleTimeout)
	defer cancel()

	err := lab.WaitPatiently(ctx, "the sides agree at the stage "+stage, func(ctx context.Context) error {
		var docker, shoal facts
		into := map[*side]*facts{tw.docker: &docker, tw.shoal: &shoal}
		err := tw.onBoth(func(s *side) (err error) {
			*into[s], err = s.probe(ctx, tw.probed)
			return err
		})
		if err != nil {
			return err
		}

		runs = []string{docker[crashing+" run"], shoal[crashing+" run"]}
		if slices.Contains(ended, runs[0]) || slices.Contains(ended, runs[1]) {
			return errors.New(crashing + " has not crashed yet")
		}
		if problems := tw.findProblems(stage, docker, shoal); len(problems) > 0 {
			return errors.New("\n" + strings.Join(problems, "\n"))
		}
		return nil
	})
	if err != nil {
		tw.t.Error(err)
	}
	return runs
}

// findProblems returns the wanted facts that Docker lacks, and the differences that are not allowed.
func (tw *twins) findProblems(stage string, docker, shoal facts) (problems []string) {
	for _, line := range tw.want {
		if f := strings.SplitN(line, " ", 4); f[0] == stage && docker[f[1]+" "+f[2]] != f[3] {
			problems = append(problems, fmt.Sprintf("Docker has %q, and the case wants %s", docker[f[1]+" "+f[2]], line))
		}
	}

	either := maps.Clone(docker)
	maps.Copy(either, shoal)
	for _, fact := range slices.Sorted(maps.Keys(either)) {
		if docker[fact] == shoal[fact] || strings.HasSuffix(fact, " run") {
			continue
		}

		line := fmt.Sprintf("%s %s %s: %s => %s", tw.name, stage, fact, docker[fact], shoal[fact])
		if d := findAllowance(line, tw.asStack); d != nil {
			tw.seen[d] = true
		} else {
			problems = append(problems, line)
		}
	}
	return problems
}
