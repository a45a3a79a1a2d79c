package twin

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// state is what the steps so far have made of the project under Compose. It decides which steps can follow.
type state struct {
	isDeployed bool
	// db, app and worker tell which services run.
	db, app, worker bool
	hasOneWorker    bool
	// hasNewSetting and hasNewFile tell that .env or app.conf was edited after the last up.
	hasNewSetting, hasNewFile bool
	// failures counts crashes and failed health checks.
	failures int
}

// maxFailures stays below the three early failures after which Shoal discards a container's files. Whether a failure
// is early depends on the machine's speed.
const maxFailures = 2

func (s *state) startAll() { s.db, s.app, s.worker = true, true, true }
func (s *state) stopAll()  { s.db, s.app, s.worker = false, false, false }

func (s *state) deploy() {
	s.isDeployed, s.hasNewSetting, s.hasNewFile = true, false, false
	s.startAll()
}

// listReplicas tells of each replica, as SERVICE.NUMBER, whether it runs.
func (s *state) listReplicas() map[string]bool {
	return map[string]bool{"db.1": s.db, "app.1": s.app, "worker.1": s.worker, "worker.2": s.worker && !s.hasOneWorker}
}

// step is an edit, a command or an accident.
type step struct {
	name string
	// script runs in the project's folder. $COMPOSE is the side's command, and $1 the step's number.
	script string
	// needs reports whether the step is possible, and effect changes the state. Both may be nil.
	needs  func(state) bool
	effect func(*state)
	// ends names a replica whose process Shoal replaces some time after the script has returned.
	ends string
	// usesFolder is set if Compose gives app the edited folder. Shoal must then say that it does not.
	usesFolder bool
}

const upScript = "$COMPOSE up --detach --build"

func isDeployed(s state) bool { return s.isDeployed }

var steps = []step{
	{name: "edit-code", script: "echo $1 >app/code"},
	{name: "edit-file", script: "echo $1 >app.conf", effect: func(s *state) { s.hasNewFile = true }},
	{
		name:   "edit-setting",
		script: "sed -i s/^SETTING=.*/SETTING=$1/ .env",
		effect: func(s *state) { s.hasNewSetting = true },
	},
	{name: "build", script: "$COMPOSE build"},
	{name: "up", script: upScript, effect: (*state).deploy},
	{name: "recreate", script: upScript + " --force-recreate", effect: (*state).deploy},
	{
		name:   "scale",
		script: "sed -i /^WORKERS/y/12/21/ .env && " + upScript,
		effect: func(s *state) {
			s.hasOneWorker = !s.hasOneWorker
			s.deploy()
		},
	},
	{
		name:       "run",
		script:     "$COMPOSE run --rm -T app recall",
		needs:      isDeployed,
		effect:     func(s *state) { s.db = true },
		usesFolder: true,
	},
	{
		name:       "restart",
		script:     "$COMPOSE restart",
		needs:      isDeployed,
		effect:     (*state).startAll,
		usesFolder: true,
	},
	{
		name:   "stop",
		script: "$COMPOSE stop",
		needs:  isDeployed,
		effect: (*state).stopAll,
	},
	{
		name:   "stop-db",
		script: "$COMPOSE stop db",
		needs:  isDeployed,
		effect: func(s *state) { s.db = false },
	},
	{
		name:   "start",
		script: "$COMPOSE start",
		needs:  isDeployed,
		effect: (*state).startAll,
	},
	{
		name:   "start-app",
		script: "$COMPOSE start app",
		needs:  func(s state) bool { return s.isDeployed && !s.app },
		effect: func(s *state) { s.db, s.app = true, true },
	},
	{
		name:   "crash",
		script: "$COMPOSE exec -T db probe crash || true", // the command may end with its container
		needs:  func(s state) bool { return s.db && s.failures < maxFailures },
		effect: func(s *state) { s.failures++ },
		ends:   "db.1",
	},
	{
		name:   "fail-check",
		script: "$COMPOSE exec -T --index 1 worker touch /dev/shm/sick || true",
		needs:  func(s state) bool { return s.worker && s.failures < maxFailures },
		effect: func(s *state) { s.failures++ },
		ends:   "worker.1",
	},
	{name: "reboot", needs: isDeployed},
	{
		name:  "down",
		needs: isDeployed,
		effect: func(s *state) {
			s.isDeployed = false
			s.stopAll()
		},
	},
}

// take applies the step to the state if it is possible, and reports whether it was.
func (s *state) take(next step) bool {
	if next.needs != nil && !next.needs(*s) {
		return false
	}

	if next.effect != nil {
		next.effect(s)
	}
	return true
}

func findStep(t *testing.T, name string) step {
	i := slices.IndexFunc(steps, func(s step) bool { return s.name == name })
	if i < 0 {
		t.Fatalf("there is no step %q", name)
	}
	return steps[i]
}

// drawSteps returns the names of a seed's steps. The first and the last are up, so that no loss stays unseen.
func drawSteps(seed uint64) []string {
	const length = 14
	random := rand.New(rand.NewPCG(seed, 0))

	var s state
	s.deploy()
	names := []string{"up"}
	for len(names) < length-1 {
		next := steps[random.IntN(len(steps))]
		if next.name != names[len(names)-1] && s.take(next) {
			names = append(names, next.name)
		}
	}
	return append(names, "up")
}

func TestDefaultSeedsTakeEveryStep(t *testing.T) {
	var taken []string
	for _, names := range parseSequences(defaultSequences) {
		taken = append(taken, names...)
	}

	for _, s := range steps {
		if !slices.Contains(taken, s.name) {
			t.Errorf("none of the sequences %q has the step %s", defaultSequences, s.name)
		}
	}
}
