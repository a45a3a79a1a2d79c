package swarm

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// stackName is that of the simulated stack.
const stackName = "shop"

// feature is a property of the application or of its swarm. A history lists its features in a line that begins with
// "app". Without any, one host runs the routed service "web", which keeps its rows in the service "db".
type feature string

// Where the data is.
const (
	embeddedDatabase feature = "sqlite"            // web has the volume, and there is no db
	externalDatabase feature = "external-database" // the stack has no data
	dataOnHost       feature = "host-folder"       // in place of the volume
	ownDisk          feature = "own-disk"          // mounted at the volume's _data
	smallDisk        feature = "small-disk"        // with a busy file of 6 % of its size
	logInVolume      feature = "log"               // each start appends a line
	volumeReader     feature = "reader"            // another service mounts the volume read-only
	readingWorker    feature = "reading-worker"    // worker1 mounts the volume of "sqlite" read-only
	uploads          feature = "uploads"           // the service "files" has a second volume
	jobQueue         feature = "queue"             // worker1 takes jobs from a queue, and has a volume for the results
	containerFiles   feature = "container-files"   // web keeps a file outside of any volume
)

// How new code arrives, if not as a new tag in the Compose file.
const (
	mountedCode     feature = "mounted-code"
	mountedFile     feature = "mounted-file"     // a single source file
	tagVariable     feature = "tag-variable"     // a stored variable
	versionVariable feature = "version-variable" // the image chooses its program by $VERSION
	builtImage      feature = "build"
	followedTag     feature = "follows-tag" // by a push, and not by a deploy
)

// The other services and settings.
const (
	migrationHook    feature = "hook"
	migrationService feature = "migration-service"
	twoWorkers       feature = "workers"
	waitingWorkers   feature = "workers-wait" // for web, by depends_on
	ownProxy         feature = "proxy"        // has the route, and passes requests to web
	startScript      feature = "start-script" // web ignores SIGTERM
	scheduledJob     feature = "schedule"
	autoscaling      feature = "autoscale" // of worker1
	twoReplicas      feature = "replicas"  // of web
	startFirst       feature = "start-first"
	stopFirst        feature = "stop-first"
	pausesOnFailure  feature = "pause"
	rollsBack        feature = "rollback"
	canaries         feature = "canary"
	sleeps           feature = "sleeps"
	signIn           feature = "sign-in"
	allowlist        feature = "allowlist"  // for web's ports
	loopbackPort     feature = "loopback"   // the file .env binds the admin port to 127.0.0.1
	productionFile   feature = "prod-file"  // compose.yaml is for development, and the user deploys with -f
	swarmFile        feature = "swarm-file" // the user deploys with `stack deploy`
	projectFlag      feature = "project"    // the files name another stack, and the user deploys with -p
	contextFlag      feature = "context"    // the user reaches the swarm only with --context
)

// How the data is protected, and the swarm's nodes.
const (
	backups             feature = "backups"
	requiredCheckpoints feature = "checkpoints"
	volumeReplica       feature = "volume-replica"
	automaticFailover   feature = "failover"
	threeNodes          feature = "three-nodes" // a manager that takes no tasks, and two workers
	threeManagers       feature = "three-managers"
)

var allFeatures = []feature{
	embeddedDatabase, externalDatabase, dataOnHost, ownDisk, smallDisk, logInVolume, volumeReader, uploads, jobQueue,
	containerFiles, mountedCode, tagVariable, versionVariable, builtImage, followedTag, migrationHook, migrationService,
	twoWorkers, waitingWorkers, ownProxy, startScript, scheduledJob, autoscaling, twoReplicas, startFirst, stopFirst,
	pausesOnFailure, rollsBack, canaries, sleeps, signIn, allowlist, loopbackPort, productionFile, swarmFile, backups,
	requiredCheckpoints, volumeReplica, automaticFailover, threeNodes, threeManagers, projectFlag, contextFlag,
	readingWorker, mountedFile,
}

// conflicts lists, for a feature, those that the simulation cannot combine with it.
var conflicts = map[feature][]feature{
	embeddedDatabase: {migrationHook, migrationService, twoReplicas, startFirst, canaries, externalDatabase},
	dataOnHost:       {backups, requiredCheckpoints, volumeReplica, automaticFailover, threeNodes, threeManagers},
	ownDisk:          {threeNodes, threeManagers},
	followedTag:      {mountedCode, tagVariable, versionVariable, builtImage},
	swarmFile:        {mountedCode, tagVariable, builtImage, productionFile, loopbackPort},
	mountedFile:      {mountedCode, tagVariable, versionVariable, builtImage, followedTag, swarmFile},
	migrationHook:    {migrationService},
	startFirst:       {stopFirst},
	pausesOnFailure:  {rollsBack},
	sleeps:           {loopbackPort, allowlist},
	signIn:           {loopbackPort, allowlist},
}

// application is a sorted set of features. It does not change during a history.
type application []feature

// parseApplication returns the application with the named features.
func parseApplication(names []string) (application, error) {
	var app application
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		if !slices.Contains(allFeatures, feature(name)) {
			return nil, fmt.Errorf("there is no feature %q: see stackapp.go", name)
		}
		app = append(app, feature(name))
	}

	for _, f := range slices.Sorted(maps.Keys(conflicts)) {
		if i := slices.IndexFunc(conflicts[f], app.has); app.has(f) && i >= 0 {
			return nil, fmt.Errorf("the features %s and %s cannot be combined", f, conflicts[f][i])
		}
	}
	return app, nil
}

func (a application) has(f feature) bool { return slices.Contains(a, f) }

func (a application) hasAny(features ...feature) bool { return slices.ContainsFunc(features, a.has) }

func (a application) hasDatabaseService() bool { return !a.hasAny(embeddedDatabase, externalDatabase) }

func (a application) hasMigration() bool { return a.hasAny(migrationHook, migrationService) }

// hasPorts reports whether web publishes ports. Shoal refuses them beside sleep, and beside the sign-in.
func (a application) hasPorts() bool { return !a.hasAny(sleeps, signIn) }

func (a application) countWorkers() int {
	switch {
	case a.hasAny(twoWorkers, waitingWorkers):
		return 2
	case a.hasAny(jobQueue, autoscaling, readingWorker):
		return 1
	}
	return 0
}

func (a application) countReplicas() int {
	if a.has(twoReplicas) {
		return 2
	}
	return 1
}

// trait is how a version of the application's code, or of its database, behaves.
type trait string

const (
	works                 trait = "works"
	startsSlowly          trait = "starts-slowly"
	migratesSlowly        trait = "migrates-slowly"
	deletesRows           trait = "deletes-rows" // in its migration, which succeeds
	upgradesFiles         trait = "upgrades"     // so that no older version can read them
	failsItsRuns          trait = "fails-runs"   // of the scheduled job
	failsRequests         trait = "fails-requests"
	failsPages            trait = "fails-pages" // also those that are only read
	upgradesAndFailsPages trait = "upgrades-and-fails-pages"
	failsMigration        trait = "fails-migration"
	failsMigrationLate    trait = "fails-migration-late" // after the update's monitor period
	crashesAtStart        trait = "crashes"
	crashesLate           trait = "crashes-late" // after it has served for a moment
	upgradesAndCrashes    trait = "upgrades-and-crashes"
	crashesWorker         trait = "crashes-worker"       // after it has worked for a moment
	crashesWorkerEarly    trait = "crashes-worker-early" // after it has taken a job, and before it listens
	usesWrongPort         trait = "wrong-port"
)

var allTraits = []trait{
	works, startsSlowly, migratesSlowly, deletesRows, upgradesFiles, failsItsRuns, failsRequests, failsMigration,
	failsMigrationLate, crashesAtStart, crashesLate, upgradesAndCrashes, crashesWorker, crashesWorkerEarly,
	usesWrongPort, failsPages, upgradesAndFailsPages,
}

var upgradingTraits = []trait{upgradesFiles, upgradesAndCrashes, upgradesAndFailsPages}

func (t trait) breaksMigration() bool { return t == failsMigration || t == failsMigrationLate }

func (t trait) breaksPages() bool { return t == failsPages || t == upgradesAndFailsPages }

// breaks reports whether a service with such code can never stay ready.
func (t trait) breaks(service string) bool {
	switch t {
	case crashesAtStart, crashesLate, upgradesAndCrashes, usesWrongPort:
		return service == "web" || isDatabaseService(service)
	case crashesWorker, crashesWorkerEarly:
		return service == "worker1"
	}
	return false
}

func isDatabaseService(name string) bool { return name == "db" || name == "pg" }

// release is what the user's folder holds at one time.
type release struct {
	Serial   int // counts the edits; each container with the application's code has it as a label
	Code     int // the version of that code
	Workers  int
	Port     int    // inside web's containers
	Database string // its service's name
	Volume   string // the database's
	IsTooBig bool   // no node has the memory for web

	DatabaseVersion int
	// Keys are the user's own edits of the Compose file, in order.
	Keys []keyEdit
	// EnvLines are the lines that the user has added to the file .env.
	EnvLines []string
}

// keyEdit sets the value at a path of the Compose file, or deletes it if the value is nil.
type keyEdit struct {
	Path  string
	Value any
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

// setKey sets the value at a path such as "deploy/replicas", or deletes it if the value is nil.
func setKey(m mapping, path string, value any) {
	key, rest, isNested := strings.Cut(path, "/")
	switch {
	case !isNested && value == nil:
		delete(m, key)
	case !isNested:
		m[key] = value
	case m[key] != nil || value != nil:
		child, _ := m[key].(mapping)
		m[key] = mapping{}
		maps.Copy(m[key].(mapping), child) // the value of an edit belongs to all later releases
		setKey(m[key].(mapping), rest, value)
	}
}
