package deploy_test

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"shoal.dev/shoal/lab/mutants"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/seed"
	"shoal.dev/shoal/test/testsize"
)

const (
	// sampleSize is how many mutants of each project are tried in a sample.
	sampleSize = 6
	// maxSites is how many stacks run side by side. They mostly wait, so there are more of them than cores.
	maxSites = 6
)

// mutatedProject is a working project of examples/, or an [ordinaryProject].
type mutatedProject struct {
	name, dir   string
	isOrdinary  bool     // it has no route and is not protected; no sample has it
	edits       []string // pairs of old and new text in its Compose file
	images      []string // registry faults meet a new version of the first
	stateful    []string // the services that cannot be replaced without an interruption
	hasPort     bool     // it publishes port 8080
	faultStride int      // see listRegistryMutations; all projects pull alike, so only one tries each request

	seed  func(*mutatedSite) error // stores oldRow
	pages []string                 // each shows oldRow
}

func listMutatedProjects() []mutatedProject {
	two := mutatedProject{
		name:        "guestbook-2",
		dir:         "../../../examples/guestbook",
		images:      []string{"postgres:15", "python:3.11"},
		stateful:    []string{"db"},
		faultStride: 5,
		hasPort:     true,
		seed:        (*mutatedSite).seedGuestbook,
		pages:       []string{"/"},
	}

	// The single replica has nothing but the defaults to protect it.
	one := two
	one.name = "guestbook-1"
	one.faultStride = 1
	one.edits = []string{"      replicas: 2\n", "", "      update_config:\n        order: start-first\n", ""}

	// No example has a private port that a mistake could open.
	const image = "    image: postgres:15\n"
	two.edits = []string{image, image + `    ports: [{host_ip: 127.0.0.1, published: "8085", target: 5432}]` + "\n"}

	return []mutatedProject{one, two, {
		name:        "wordpress",
		dir:         "../../../examples/wordpress",
		images:      []string{"wordpress:7", "mariadb:10.11"},
		stateful:    []string{"db", "web"},
		faultStride: 5,
		seed:        (*mutatedSite).seedWordPress,
		pages:       []string{"/wp-links-opml.php", "/wp-content/upload.txt"},
	}, newMutatedOrdinary(djangoProject, "postgres:15", "python:3.11"), newMutatedOrdinary(nodeProject, "node:18")}
}

func newMutatedOrdinary(p ordinaryProject, images ...string) mutatedProject {
	return mutatedProject{
		name:       p.name,
		dir:        filepath.Join(projectsDir, p.name),
		isOrdinary: true,
		images:     images,
		stateful:   []string{"web", p.database},
		hasPort:    true,
		seed:       (*mutatedSite).seedNote,
		pages:      []string{"/export"},
	}
}

// readFiles returns the project's files that are mutated or are not in its folder, by name.
func (p mutatedProject) readFiles(t *testing.T) map[string]string {
	files := map[string]string{".env": "SITE=site.example.test\n", "db_password.txt": "a", "db_root_password.txt": "b"}
	names := []string{"compose.yaml", "Dockerfile"}
	if p.isOrdinary {
		names = append(names, ".env")
	}

	for _, name := range names {
		text, err := os.ReadFile(filepath.Join(p.dir, name))
		if err == nil {
			files[name] = string(text)
		} else if !os.IsNotExist(err) {
			t.Fatal(err)
		}
	}

	// Checkpoints are optional, so a mistake must be harmless without them.
	const checkpoints = "      shoal.checkpoint: 24h\n      shoal.freeze: 20s\n"
	compose := strings.TrimSuffix(strings.ReplaceAll(files["compose.yaml"], checkpoints, ""), "    labels:\n")
	files["compose.yaml"] = strings.NewReplacer(p.edits...).Replace(compose)
	return files
}

// mutation is a mistake in a project's files, or a fault of its registry.
type mutation struct {
	mutants.Mutant
	registry *registryMutation // nil for a mistake
}

func (p mutatedProject) listMutations(t *testing.T) []mutation {
	generated, err := mutants.Generate(p.readFiles(t))
	if err != nil {
		t.Fatal(err)
	}

	var all []mutation
	if p.faultStride > 0 {
		all = listRegistryMutations(p.faultStride)
	}
	for _, m := range generated {
		all = append(all, mutation{Mutant: m})
	}
	for i := range all {
		all[i].Name = p.name + " " + all[i].Name
	}

	return all
}

// chooseMutations returns those that match a pattern, or a sample if it is empty. They come in a seeded order, so
// that the beginning of a long run is a sample too.
func chooseMutations(t *testing.T, p mutatedProject, pattern string) []mutation {
	chosen, err := regexp.Compile(pattern)
	if err != nil {
		t.Fatalf("SHOAL_MUTANTS: %v", err)
	}

	all := p.listMutations(t)
	rand.New(rand.NewPCG(seed.First(t), 0)).Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	if pattern == "" {
		return all[:sampleSize]
	}
	return slices.DeleteFunc(all, func(m mutation) bool { return !chosen.MatchString(m.Name) })
}

// mutationRun is what the sites of TestMutations share.
type mutationRun struct {
	e2e.EdgeLab
	limits []*deployLimit
	sites  atomic.Int32 // how many were created

	mu     sync.Mutex
	counts map[mutantVerdict]int
}

// TestMutations deploys working projects with one mistake each, under steady requests; see [deployment.judge]
// for what must hold. At full size it tries all mutants, and otherwise a sample, which SHOAL_SEED changes.
// SHOAL_MUTANTS picks some by a regular expression for their names.
func TestMutations(t *testing.T) {
	pattern := cmp.Or(os.Getenv("SHOAL_MUTANTS"), testsize.Choose("", "."))
	limits := readDeployLimits(t)
	if pattern != "." {
		tryMutations(t, limits, func(p mutatedProject) []mutation {
			if p.isOrdinary && pattern == "" {
				return nil
			}
			return chooseMutations(t, p, pattern)
		})
		return
	}

	// A full run is divided, so that each subtest fits into a shard. Only the mutants that a limit matches can need
	// it, so they are tried together.
	isExcused := func(m mutation) bool {
		return slices.ContainsFunc(limits, func(l *deployLimit) bool { return l.pattern.MatchString(m.Name) })
	}
	t.Run("limits", func(t *testing.T) {
		tryMutations(t, limits, func(p mutatedProject) []mutation {
			return slices.DeleteFunc(chooseMutations(t, p, pattern), func(m mutation) bool { return !isExcused(m) })
		})

		for _, limit := range limits {
			if !limit.wasNeeded.Load() {
				t.Errorf("%s lists `%s`, but no such mutant did harm: remove it", deployLimitsPage, limit.text)
			}
		}
	})

	for _, project := range listMutatedProjects() {
		t.Run(project.name, func(t *testing.T) {
			tryMutations(t, limits, func(p mutatedProject) []mutation {
				if p.name != project.name {
					return nil
				}
				return slices.DeleteFunc(chooseMutations(t, p, pattern), isExcused)
			})
		})
	}
}

// tryMutations tries the mutations that choose returns for each project, on one new lab.
func tryMutations(t *testing.T, limits []*deployLimit, choose func(mutatedProject) []mutation) {
	projects := slices.DeleteFunc(listMutatedProjects(), func(p mutatedProject) bool { return len(choose(p)) == 0 })
	if len(projects) == 0 {
		t.Fatalf("no mutant's name matches %q", os.Getenv("SHOAL_MUTANTS"))
	}

	tl := e2e.NewLab(t, 3)
	tl.NeedSoftware()
	tl.CreateSwarm(3, 3)
	run := &mutationRun{EdgeLab: tl.EnableEdge(1), limits: limits, counts: map[mutantVerdict]int{}}

	var group sync.WaitGroup
	defer group.Wait()

	for _, p := range projects {
		files := p.readFiles(t)
		queue := run.queueDistinct(p, files, choose(p))
		for range min(maxSites/len(projects), (len(queue)+sampleSize-1)/sampleSize) {
			group.Go(func() { run.tryAll(p, files, queue) })
		}
	}
	group.Wait()

	for _, verdict := range slices.Sorted(maps.Keys(run.counts)) {
		t.Logf("%4d %s", run.counts[verdict], verdict)
	}
}

// queueDistinct returns the mutations that mean something else than the original files and than each other.
func (r *mutationRun) queueDistinct(p mutatedProject, files map[string]string, all []mutation) <-chan mutation {
	scratch, err := r.newSite(p, files)
	r.Check(err)
	original, err := scratch.resolve(mutants.Mutant{})
	r.Check(err)

	queue := make(chan mutation, len(all))
	defer close(queue)

	seen := map[string]bool{original: true}
	for _, m := range all {
		if m.File != "compose.yaml" {
			queue <- m
			continue
		}

		// An invalid file is deployed too, for its message.
		spec, err := scratch.resolve(m.Mutant)
		if err == nil && seen[spec] {
			r.record(m, verdictEqual, "")
			continue
		}

		seen[spec] = true
		queue <- m
	}

	return queue
}

// tryAll tries mutations on one site, which it replaces if one leaves it beyond repair.
func (r *mutationRun) tryAll(p mutatedProject, files map[string]string, queue <-chan mutation) {
	var site *mutatedSite
	for m := range queue {
		var err error
		if site == nil {
			site, err = r.startSite(p, files)
		}
		if err != nil {
			r.T.Errorf("the original %s does not work: %v", p.name, err)
			return
		}

		if err := r.try(site, m); err != nil {
			r.T.Errorf("after %s: %v", m.Name, err)
			_, _ = r.TryCLI(1, "stack", "unprotect", site.stack)
			_, _ = r.TryCLI(1, "stack", "rm", site.stack) // only to save CPU time
			site = nil
		}
	}
}

// try deploys and judges a mutant, and then brings the original back.
func (r *mutationRun) try(site *mutatedSite, m mutation) error {
	begin := time.Now()
	d, err := site.deployMutation(m)
	if err != nil {
		return err
	}

	verdict, problems := d.judge(r.limits)
	details := fmt.Sprintf(" (%s, %.0f s, %d of %d requests failed)",
		site.stack, time.Since(begin).Seconds(), d.visits.failed, d.visits.sent)
	if verdict == verdictBug {
		r.T.Fail()
		details += "\n! " + strings.Join(problems, "\n! ") + "\n" + d.stdout
	}
	r.record(m, verdict, strings.TrimRight(details+"\n"+d.message, "\n"))

	if d.after.latest.ID == d.before.latest.ID && d.outage == nil {
		return nil
	}
	return site.restore()
}

func (r *mutationRun) record(m mutation, verdict mutantVerdict, details string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.counts[verdict]++
	r.T.Logf("[%s] %s%s", verdict, m.Name, details)
}
