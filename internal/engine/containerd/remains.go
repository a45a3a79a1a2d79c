package containerd

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"github.com/containerd/containerd/v2/core/metadata"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/moby/moby/api/types/container"
	bolt "go.etcd.io/bbolt"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/ledger"
)

// metadataFile holds the containers' records, below Root.
const metadataFile = "containerd/io.containerd.metadata.v1.bolt/meta.db"

// exitFile is the shim's report of a container's exit, in the container's directory.
const exitFile = "exit.json"

// runtimeID matches the IDs of containers and of BuildKit's steps. Both are random, so no cgroup of another program has
// one in its name.
var runtimeID = regexp.MustCompile(`^([0-9a-f]{64}|[0-9a-z]{25})$`)

// Remnant is a container or a build step that may outlive its daemon.
type Remnant struct {
	// Cgroups holds the names that its cgroup has with either driver.
	Cgroups []string
	Signal  unix.Signal
	Grace   time.Duration // negative if unlimited
	Paused  bool
	// ExitFile appears once its shim has written its log and its exit code.
	ExitFile string
}

// Remnants lists what an engine that is not open may have left running. It changes nothing, and needs only Root, State
// and Namespace. A container whose record is unreadable is listed with Docker's defaults.
func (c *Config) Remnants(ctx context.Context) []Remnant {
	shimCfg := c.shimConfig()
	ids := c.lostContainers()
	for _, dir := range []string{filepath.Join(c.Root, "containers"), shimCfg.BundlesDir(), c.StepsDir()} {
		entries, _ := os.ReadDir(dir) // any of them may be gone
		for _, e := range entries {
			ids = append(ids, e.Name())
		}
	}
	slices.Sort(ids)

	records := c.readRecords(ctx)
	var all []Remnant
	for _, id := range slices.Compact(ids) {
		if !runtimeID.MatchString(id) {
			continue
		}

		record := records[id]
		r := Remnant{
			Cgroups:  []string{id, unitPrefix + "-" + id + ".scope"},
			Paused:   record.State.Status == container.StatePaused,
			ExitFile: filepath.Join(c.containerDir(id), exitFile),
		}
		r.Signal, r.Grace = record.StopRule()
		if exists(filepath.Join(c.StepsDir(), id)) { // its build is lost anyway
			r.Grace = 0
		}

		all = append(all, r)
	}

	return all
}

// StepsDir returns the directory of build steps, whose root file systems are mounted below it.
func (c *Config) StepsDir() string { return filepath.Join(c.Root, "build", "steps") }

// VolumesDir returns the directory of the volumes' store.
func (c *Config) VolumesDir() string { return filepath.Join(c.Root, "volumes") }

// readRecords returns the readable records of containers, by ID.
func (c *Config) readRecords(ctx context.Context) map[string]ledger.Container {
	path := filepath.Join(c.Root, metadataFile)
	if verifyDatabase(path, true) != nil {
		return nil
	}

	db, err := bolt.Open(path, 0, &bolt.Options{ReadOnly: true, Timeout: time.Second})
	if err != nil {
		return nil
	}
	defer db.Close()

	store := metadata.NewContainerStore(metadata.NewDB(db, nil, nil))
	list, _ := store.List(namespaces.WithNamespace(ctx, c.Namespace)) // empty after an error

	records := map[string]ledger.Container{}
	for _, rec := range list {
		if extension := rec.Extensions[recordExtension]; extension != nil {
			if record, err := decodeRecord(rec.ID, extension.GetValue()); err == nil {
				records[rec.ID] = record
			}
		}
	}

	return records
}
