package swarm

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
)

// stackName is that of the simulated stack.
const stackName = "shop"

const (
	// adminPort is web's second published port, which a user may close.
	adminPort = 9090
	// maxExtraReplicas is how many replicas a release may add to the application's.
	maxExtraReplicas = 1
	// noColor is the Compose file's default for the variable COLOR.
	noColor = "none"
)

// The ways in which an application migrates its database.
const (
	byStep    = "pre_start"
	byService = "service_completed_successfully"
)

// application holds the features that a stack uses, in all of its releases.
type application struct {
	Migration     string // byStep, byService or ""
	FailureAction string // "" for the default
	Order         string
	Schedule      string // of the job "report", if there is one
	Replicas      int    // of web

	DatabaseFailureAction string

	HasCanary    bool
	HasAllowlist bool // for web's ports
	HasDatabase  bool // with a volume that it follows
	Autoscales   bool // worker1 does
	WorkersWait  bool // for web, by depends_on
	FollowsTag   bool // new code comes by a push, and not by a deploy
	IsSwarmFile  bool // it is deployed by `stack deploy`, whose services update side by side

	// ProtectsData adds a service with uploads, and gives all volumes checkpoints and backups.
	ProtectsData bool
	HasReplicas  bool // of its volumes
	FailsOver    bool // to such a replica, without a user
}

func drawApplication(rng *rand.Rand) application {
	return application{
		Migration:     drawOne(rng, byStep, byStep, byService, byService, ""),
		FailureAction: drawOne(rng, "pause", "rollback", ""),
		Order:         drawOne(rng, "stop-first", "start-first"),
		Replicas:      1 + rng.IntN(3),
		HasCanary:     rng.IntN(2) == 0,
		HasDatabase:   rng.IntN(3) > 0,
		Schedule:      drawOne(rng, "", "* * * * *", "0 3 * * *"),
		Autoscales:    rng.IntN(2) == 0,
		WorkersWait:   rng.IntN(2) == 0,
		FollowsTag:    rng.IntN(4) == 0,
		IsSwarmFile:   rng.IntN(6) == 0,
		HasAllowlist:  rng.IntN(2) == 0,

		DatabaseFailureAction: drawOne(rng, "rollback", "rollback", ""),
	}
}

func drawOne[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

// trait is how a version of the application's code behaves.
type trait string

const (
	works              trait = "works"
	migratesSlowly     trait = "migrates slowly"
	deletesRows        trait = "deletes the rows" // in its migration, which succeeds
	failsItsRuns       trait = "fails its scheduled runs"
	failsMigration     trait = "fails its migration"
	failsMigrationLate trait = "fails its migration late" // after the update's monitor period
	crashesWeb         trait = "crashes in web"
	crashesWorker      trait = "crashes in worker1"
)

func (t trait) isSound() bool {
	return t == works || t == migratesSlowly || t == failsItsRuns || t == deletesRows
}

func (t trait) breaksMigration() bool { return t == failsMigration || t == failsMigrationLate }

func (t trait) crashes(service string) bool {
	return t == crashesWeb && service == "web" || t == crashesWorker && service == "worker1"
}

// chooseScript returns what a container with such code does, in the words of the fake engine.
func (t trait) chooseScript(c appContainer) string {
	switch {
	case c.isMigration:
		special := map[trait]string{
			migratesSlowly:     "sleep 20s",
			failsMigration:     "sleep 500ms; exit 1",
			failsMigrationLate: "sleep 8s; exit 1",
		}
		return cmp.Or(special[t], "sleep 2s")
	case t.crashes(c.service), isBrokenDatabase(c.database), c.service == "report" && t == failsItsRuns:
		return "sleep 1s; exit 1"
	case c.service == "report":
		return "sleep 1s"
	}
	return "sleep"
}

// release is what the user's folder holds at one time.
type release struct {
	Serial   int // counts the edits; each of the application's containers has it as a label
	Code     int // the version of the image
	Workers  int
	Port     int    // inside web's containers
	Database string // its service's name
	Volume   string // the database's
	Tuning   int    // a setting of the database
	IsTooBig bool   // no node has the memory for web

	ExtraReplicas   int // of web
	DatabaseVersion int // of its image
}

// listServers returns the services that run the application's code all the time.
func (r release) listServers() []string {
	names := []string{"web"}
	for i := range r.Workers {
		names = append(names, fmt.Sprint("worker", i+1))
	}
	return names
}

// mapping is a part of a Compose file.
type mapping = map[string]any

// writeCompose returns a release's Compose file. It reads a config from the file "page".
func (a application) writeCompose(r release) ([]byte, error) {
	services := map[string]mapping{}
	for _, name := range r.listServers() {
		services[name] = a.describeService(r)
		if a.WorkersWait && name != "web" {
			setKey(services[name], "depends_on/web/condition", "service_started")
		}
	}

	a.completeWeb(services["web"], r)
	if a.Autoscales {
		setKey(services["worker1"], "deploy/labels/shoal.autoscale.max", "3")
		setKey(services["worker1"], "deploy/labels/shoal.autoscale.cpu", "50") // a fake container is always busy
		setKey(services["worker1"], "deploy/resources/reservations/cpus", "0.01")
	}

	if a.Schedule != "" {
		services["report"] = a.describeService(r)
		delete(services["report"]["deploy"].(mapping), "update_config")
		setKey(services["report"], "deploy/mode", "replicated-job")
		setKey(services["report"], "deploy/restart_policy/condition", "none")
		setKey(services["report"], "deploy/labels/shoal.schedule", a.Schedule)
	}

	if a.Migration == byService {
		services["migrate"] = a.describeService(r)
		services["migrate"]["restart"] = "no"
		setKey(services["web"], "depends_on/migrate/condition", byService)
	}

	if a.HasDatabase {
		for _, name := range slices.Collect(maps.Keys(services)) {
			setKey(services[name], "depends_on/"+r.Database+"/condition", "service_started")
		}

		services[r.Database] = a.describeDatabase(r)
	}
	if a.ProtectsData {
		services["files"] = mapping{"image": "files:1", "volumes": []string{"uploads:" + uploadsPath}}
	}

	file := mapping{"services": services}
	setKey(file, "volumes/"+r.Volume, a.describeVolume())
	setKey(file, "volumes/uploads", a.describeVolume())
	setKey(file, "secrets/password/external", true)
	setKey(file, "configs/page/file", "./page")
	return json.MarshalIndent(file, "", "  ")
}

func (a application) describeDatabase(r release) mapping {
	s := mapping{"image": fmt.Sprint("database:", r.DatabaseVersion), "volumes": []string{r.Volume + ":" + rowsPath}}
	setKey(s, "environment/TUNING", fmt.Sprint(r.Tuning))
	if a.DatabaseFailureAction != "" {
		setKey(s, "deploy/update_config/failure_action", a.DatabaseFailureAction)
	}
	return s
}

func (a application) describeVolume() mapping {
	v := mapping{}
	if a.ProtectsData {
		setKey(v, "labels/shoal.checkpoint", "24h")
		setKey(v, "labels/shoal.backup", "far")
	}
	if a.HasReplicas {
		setKey(v, "labels/shoal.copies", "1")
	}
	if a.FailsOver {
		setKey(v, "labels/shoal.recover-after", failoverDelay.String())
	}
	return v
}

// describeService returns what all services with the application's code have in common.
func (a application) describeService(r release) mapping {
	s := mapping{"image": fmt.Sprint("app:", r.Code), "secrets": []string{"password"}, "configs": []string{"page"}}
	setKey(s, "labels/serial", fmt.Sprint(r.Serial))
	setKey(s, "labels/color", "${COLOR:-"+noColor+"}")
	setKey(s, "environment/TINT", "${COLOR:-"+noColor+"}")
	setKey(s, "environment/MODE", "normal")
	setKey(s, "deploy", mapping{})
	if a.FailureAction != "" {
		setKey(s, "deploy/update_config/failure_action", a.FailureAction)
	}
	if a.FollowsTag {
		s["image"] = "app:latest"
		setKey(s, "deploy/labels/shoal.image.check", "* * * * *")
	}
	return s
}

func (a application) completeWeb(web mapping, r release) {
	web["ports"] = []string{fmt.Sprint("8080:", r.Port), fmt.Sprint(adminPort, ":", adminPort)}
	setKey(web, "deploy/replicas", a.Replicas+r.ExtraReplicas)
	setKey(web, "deploy/update_config/order", a.Order)

	if a.Migration == byStep {
		web[byStep] = []mapping{{"command": []string{"upgrade"}}}
	}
	if a.HasAllowlist {
		setKey(web, "deploy/labels/shoal.publish.from", "10.0.0.0/8")
	}
	if a.HasCanary {
		setKey(web, "deploy/labels/shoal.canary", "1")
		setKey(web, "deploy/labels/shoal.canary.promote", "10s")
	}
	if r.IsTooBig {
		setKey(web, "deploy/resources/reservations/memory", "100000G")
	}
}

// setKey sets the value at a path such as "deploy/replicas".
func setKey(m mapping, path string, value any) {
	key, rest, isNested := strings.Cut(path, "/")
	if !isNested {
		m[key] = value
		return
	}

	if m[key] == nil {
		m[key] = mapping{}
	}
	setKey(m[key].(mapping), rest, value)
}
