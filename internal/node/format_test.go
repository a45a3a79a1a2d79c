package node

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/consensus"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link/pki"
)

// Each testdata/format-N holds a manager's files as some version wrote them, and must never change. A version with a
// new format adds a directory:
//
//	go test ./internal/node -run TestEveryFormatLoads -format.write format-5
var writeFormat = flag.String("format.write", "", "write a manager's files to this new directory in testdata")

// writeFormatDir writes a manager's files, with half of the records in a snapshot and half in the log.
func writeFormatDir(t *testing.T, dir string) {
	t.Helper()
	m := newTestSwarm(t)
	all := sampleRecords()
	write := func(s *store.Store, objects []cluster.Object) {
		t.Helper()
		if _, err := s.Update(t.Context(), func(tx *store.Tx) error {
			for _, o := range objects {
				tx.Write(store.Create(o.Clone()))
			}

			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	write(m.Store(), all[:len(all)/2])
	var backup bytes.Buffer
	if err := m.Store().Snapshot().Backup(&backup); err != nil {
		t.Fatal(err)
	}

	m.stop()
	records, err := store.ReadBackup(&backup)
	if err != nil {
		t.Fatal(err)
	}

	st := *m.st
	st.Managers = []swarm.Peer{{NodeID: st.NodeID, Addr: st.AdvertiseAddr}}
	if err := errors.Join(st.save(dir), pki.SaveIdentity(dir, m.id, nil), consensus.Seed(consensus.Config{
		Dir:    filepath.Join(dir, "raft"),
		NodeID: st.NodeID,
		Addr:   st.AdvertiseAddr,
		Key:    st.RaftKey,
		Log:    m.owner.log,
	}, records)); err != nil {
		t.Fatal(err)
	}

	again := openTestManager(t, dir, &st, m.id)
	if err := again.WaitLeading(t.Context()); err != nil {
		t.Fatal(err)
	}

	write(again.Store(), all[len(all)/2:])
	// Start a CA rotation.
	if _, err := again.Store().Update(t.Context(), func(tx *store.Tx) error {
		ca, _ := store.Get[*cluster.Authority](tx.Snapshot, cluster.SingletonID)
		ca = ca.Clone().(*cluster.Authority)
		ca.Next, err = pki.NewNextRoot(ca, time.Now())
		tx.Write(store.PutSpec(ca))
		return err
	}); err != nil {
		t.Fatal(err)
	}

	text := recordsJSON(t, again.Store().Snapshot())
	have := map[cluster.Kind]bool{}
	forEachRecord(again.Store().Snapshot(), func(o cluster.Object) { have[o.Kind()] = true })
	for _, k := range cluster.Kinds() {
		if !have[k] {
			t.Fatalf("there is no %s: add one to specimens", k)
		}
	}

	again.stop()
	trimLogFile(t, filepath.Join(dir, "raft", "log.db"))
	if err := os.RemoveAll(filepath.Join(dir, "spare")); err != nil { // a manager starts without it, damaged or not
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "records.json"), text, 0o644); err != nil {
		t.Fatal(err)
	}
}

// trimLogFile removes the empty pages at the end of a log file, which grows 16 MB at a time.
func trimLogFile(t *testing.T, path string) {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	const page = 4096
	size := (len(bytes.TrimRight(b, "\x00")) + page) / page * page
	if err := os.WriteFile(path, b[:size], 0o600); err != nil {
		t.Fatal(err)
	}
}

// recordsJSON returns all records of a snapshot as JSON.
func recordsJSON(t *testing.T, snap *store.Snapshot) []byte {
	t.Helper()
	out := map[string]any{}
	add := func(o cluster.Object) { out[string(o.Kind())+" "+o.Key()] = o }
	forEachRecord(snap, add)
	if len(out) == 0 {
		t.Fatal("there are no records")
	}

	text, err := json.MarshalIndent(out, "", " ")
	if err != nil {
		t.Fatal(err)
	}

	return append(text, '\n')
}

func forEachRecord(snap *store.Snapshot, add func(cluster.Object)) {
	addAll[*cluster.Swarm](snap, add)
	addAll[*cluster.Authority](snap, add)
	addAll[*cluster.Node](snap, add)
	addAll[*cluster.Service](snap, add)
	addAll[*cluster.Task](snap, add)
	addAll[*cluster.Network](snap, add)
	addAll[*cluster.Claim](snap, add)
	addAll[*cluster.Secret](snap, add)
	addAll[*cluster.SecretData](snap, add)
	addAll[*cluster.Config](snap, add)
	addAll[*cluster.Volume](snap, add)
	addAll[*cluster.Alert](snap, add)
	addAll[*cluster.AlertRule](snap, add)
	addAll[*cluster.Receiver](snap, add)
	addAll[*cluster.Silence](snap, add)
	addAll[*cluster.BackupPlace](snap, add)
	addAll[*cluster.Notice](snap, add)
	addAll[*cluster.Credentials](snap, add)
	addAll[*cluster.UnlockKey](snap, add)
	addAll[*cluster.Edge](snap, add)
	addAll[*cluster.Certificate](snap, add)
	addAll[*cluster.DNSZone](snap, add)
	addAll[*cluster.Console](snap, add)
	addAll[*cluster.Account](snap, add)
	addAll[*cluster.Session](snap, add)
	addAll[*cluster.Audit](snap, add)
	addAll[*cluster.Image](snap, add)
	addAll[*cluster.RegistryLogin](snap, add)
	addAll[*cluster.Follow](snap, add)
	addAll[*cluster.Policy](snap, add)
	addAll[*cluster.Stack](snap, add)
	addAll[*cluster.PreviewRules](snap, add)
	addAll[*cluster.Preview](snap, add)
	addAll[*cluster.OwnCertificate](snap, add)
	addAll[*cluster.Variables](snap, add)
	addAll[*cluster.Maintenance](snap, add)
	addAll[*cluster.Operation](snap, add)
	addAll[*cluster.Locks](snap, add)
}

func addAll[T cluster.Object](snap *store.Snapshot, add func(cluster.Object)) {
	for o := range store.List[T](snap) {
		add(o)
	}
}

// startFromCopy copies a directory, optionally damages it, and starts a manager from it.
func startFromCopy(t *testing.T, from string, damage func(dir string)) (dir string, m *testManager, err error) {
	t.Helper()
	dir = t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(from)); err != nil {
		t.Fatal(err)
	}

	if err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			err = os.Chmod(path, 0o600) // git stores only the executable bit
		}

		return err
	}); err != nil {
		t.Fatal(err)
	}

	if damage != nil {
		damage(dir)
	}

	st, err := loadState(dir)
	if err != nil {
		return dir, nil, err
	}

	id, err := pki.LoadIdentity(dir, st.RaftKey)
	if err != nil {
		return dir, nil, err
	}

	m, err = startTestManager(t, dir, st, id)
	return dir, m, err
}

func TestEveryFormatLoads(t *testing.T) {
	if *writeFormat != "" {
		dir := filepath.Join("testdata", *writeFormat)
		if err := os.Mkdir(dir, 0o755); err != nil {
			t.Fatal(err)
		}

		writeFormatDir(t, dir)
	}

	folders, err := filepath.Glob("testdata/format-*")
	if err != nil || len(folders) == 0 {
		t.Fatalf("%d directories, %v", len(folders), err)
	}

	for _, from := range folders {
		t.Run(filepath.Base(from), func(t *testing.T) {
			_, m, err := startFromCopy(t, from, nil)
			if err != nil {
				t.Fatal(err)
			}

			if err := m.WaitLeading(t.Context()); err != nil {
				t.Fatal(err)
			}

			want, err := os.ReadFile(filepath.Join(from, "records.json"))
			if err != nil {
				t.Fatal(err)
			}

			got := recordsJSON(t, m.Store().Snapshot())
			if d := cmp.Diff(withoutMigrated(t, want), withoutMigrated(t, got)); d != "" {
				t.Errorf("records are not as they were:\n%s", d)
			}

			// The swarm still issues certificates.
			if _, err := m.renewCertificate(t, "w1"); err != nil {
				t.Error(err)
			}

			if err := pki.ValidAt(m.identity.Get(), time.Now()); err != nil {
				t.Error(err)
			}
		})
		t.Run(filepath.Base(from)+" damaged", func(t *testing.T) { testDamagedFiles(t, from) })
	}
}

// migratedFields has, by kind, the fields that package migrate changes when a leader opens the records.
var migratedFields = map[cluster.Kind][]string{
	cluster.KindSwarm:     {"Level", "FounderLevel", "StateVersion"},
	cluster.KindVariables: {"Version", "UpdatedAt", "KnowsAuthors", "KnowsLive", "Unaccepted"},
}

// withoutMigrated decodes the result of recordsJSON, and leaves out the migratedFields.
func withoutMigrated(t *testing.T, text []byte) (records map[string]map[string]any) {
	t.Helper()
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(&records); err != nil {
		t.Fatal(err)
	}

	for name, record := range records {
		kind, _, _ := strings.Cut(name, " ")
		for _, field := range migratedFields[cluster.Kind(kind)] {
			delete(record, field)
		}
	}
	return records
}

func TestEveryKindHasASpecimen(t *testing.T) {
	files, _ := filepath.Glob("testdata/format-*/records.json")
	var all []byte
	for _, name := range files {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, text...)
	}

	for _, k := range cluster.Kinds() {
		if !bytes.Contains(all, []byte("\n \""+k+" ")) {
			t.Errorf("no format has a %s: add one to sampleRecords and forEachRecord, and use -format.write", k)
		}
	}
}

// testDamagedFiles corrupts each file in turn. Startup must fail, name the directory and leave the file untouched.
func testDamagedFiles(t *testing.T, from string) {
	var files []string
	if err := filepath.WalkDir(from, func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() && d.Name() != "records.json" {
			rel, _ := filepath.Rel(from, path)
			files = append(files, rel)
		}

		return err
	}); err != nil {
		t.Fatal(err)
	}

	if len(files) < 5 { // state.json, node.pem, root.pem, the log, a snapshot
		t.Fatalf("only %v", files)
	}

	for _, file := range files {
		for name, change := range map[string]func([]byte) []byte{
			"cut off": func(b []byte) []byte { return b[:len(b)/2] },
			"empty":   func([]byte) []byte { return nil },
			"zeros":   func(b []byte) []byte { return append(b[:len(b)/2:len(b)/2], make([]byte, len(b)-len(b)/2)...) },
		} {
			t.Run(file+" "+name, func(t *testing.T) {
				var before []byte
				dir, m, err := startFromCopy(t, from, func(dir string) {
					path := filepath.Join(dir, file)
					b, err := os.ReadFile(path)
					if err != nil {
						t.Fatal(err)
					}

					before = change(b)
					if err := os.WriteFile(path, before, 0o600); err != nil {
						t.Fatal(err)
					}
				})
				if err == nil {
					m.stop()
					t.Fatal("started despite the damage")
				}

				if !strings.Contains(err.Error(), dir) {
					t.Errorf("the error does not say where the damage is: %v", err)
				}

				if len(before) == 0 && filepath.Base(file) == "log.db" {
					return // recreated, but rejected as long as a snapshot exists
				}

				if after, err := os.ReadFile(filepath.Join(dir, file)); err != nil || !bytes.Equal(before, after) {
					t.Errorf("the file was changed: %v", err)
				}
			})
		}
	}
}
