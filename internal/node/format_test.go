package node

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/consensus"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/reach"
	"shoal.dev/shoal/internal/link/pki"
)

// Each testdata/format-N holds a manager's files as some version wrote them, and must never change. A version with a
// new format adds a directory:
//
//	go test ./internal/node -run TestEveryFormatLoads -format.write format-5
var writeFormat = flag.String("format.write", "", "write a manager's files to this new directory in testdata")

// sampleRecords returns a record of every kind that a new swarm lacks, with values that encodings tend to lose.
// A leader loads them, so none may give it anything to send or change: the zone lacks its key, and the edge is off.
func sampleRecords() []cluster.Object {
	at := time.Date(2026, 5, 1, 12, 0, 0, 123456789, time.UTC)
	zero, interval := uint64(0), 1500*time.Millisecond
	s := &cluster.Service{}
	s.ID, s.Spec.Name, s.Spec.Labels = "service1", "web", map[string]string{"a": "b", "empty": ""}
	s.Spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: &zero}
	s.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{
		Image:           "hello:1",
		Env:             []string{"A=b"},
		StopGracePeriod: &interval,
		Mounts:          []mount.Mount{{Type: mount.TypeVolume, Source: "v", Target: "/v"}},
	}
	s.Spec.UpdateConfig = &swarm.UpdateConfig{Parallelism: 0, MaxFailureRatio: 0.25}
	s.Endpoint.Ports = []swarm.PortConfig{{
		Protocol:      network.TCP,
		TargetPort:    80,
		PublishedPort: 8080,
		PublishMode:   swarm.PortConfigPublishModeIngress,
	}}
	s.UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStateCompleted, StartedAt: &at, CompletedAt: &at}
	global := &cluster.Service{}
	global.ID, global.Spec.Name, global.Spec.Mode.Global = "service2", "agent", &swarm.GlobalService{}
	task := &cluster.Task{
		ServiceName: "web",
		SpecVersion: 7,
		StartAt:     at,
		Released:    true,
		Attempt:     3,
		RunningAt:   at,
		EndedAt:     at,
		HostPorts:   []swarm.PortConfig{{TargetPort: 53}},
	}
	task.ID, task.ServiceID, task.Slot, task.NodeID, task.DesiredState = "task1", "service1", 1, "w1", swarm.TaskStateRunning
	task.Status = swarm.TaskStatus{
		Timestamp:       at,
		State:           swarm.TaskStateRunning,
		Message:         "started",
		ContainerStatus: &swarm.ContainerStatus{ContainerID: "c", PID: 9},
	}
	task.NetworksAttachments = []swarm.NetworkAttachment{{
		Addresses: []netip.Prefix{netip.MustParsePrefix("10.0.1.5/24")},
	}}
	n := &cluster.Network{}
	n.ID, n.Spec.Name, n.DriverState.Options = "network1", "backend", map[string]string{"vni": "4097"}
	n.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{{
		Subnet:  netip.MustParsePrefix("10.0.1.0/24"),
		Gateway: netip.MustParseAddr("10.0.1.1"),
	}}}
	c := &cluster.Claim{
		ID:         cluster.ClaimRemoved("gone"),
		Owner:      "gone",
		OwnerName:  "node9",
		ReleasedAt: 12,
	}
	secret := &cluster.Secret{}
	secret.ID, secret.Spec.Name = "secret1", "password"
	config := &cluster.Config{}
	config.ID, config.Spec.Name, config.Spec.Data = "config1", "settings", []byte{0, 1, 0xff, '\n'}
	return []cluster.Object{s, global, task, n, c, secret, &cluster.SecretData{
		ID:   "secret1",
		Data: []byte("of no use to anybody\x00\xff"),
	}, config,
		&cluster.Alert{AlertInfo: cluster.AlertInfo{ID: "alert1", Rule: "busy", Since: at, ClearedAt: at}},
		&cluster.AlertRule{Spec: cluster.AlertRuleSpec{Name: "busy", For: time.Minute, Node: "*", Above: "cpu=1.5"}},
		&cluster.Receiver{ID: "receiver1", Spec: cluster.ReceiverSpec{Name: "ops", Type: cluster.ReceiverSlack}},
		&cluster.Silence{ID: "silence1", Spec: cluster.SilenceSpec{Stack: "shop"}, Until: at},
		&cluster.Notice{ID: "notice1", ReceiverID: "removed", Failures: 1, RetryAt: at.AddDate(100, 0, 0)},
		&cluster.BackupPlace{Spec: cluster.BackupPlaceSpec{Name: "offsite", Address: "/mnt/backups"}, Password: "none"},
		&cluster.DNSZone{ID: "example.test", Published: []string{"www.example.test"}, Spec: cluster.DNSZoneSpec{
			Name:     "example.test",
			Provider: cluster.ProviderRFC2136,
			Secret:   "removed",
			Site:     "default",
			TTL:      time.Minute,
		}},
		&cluster.Credentials{ID: "service1", Auth: map[string]string{"docker.io/library/hello": "e30="}},
		&cluster.Console{ID: cluster.SingletonID, Spec: cluster.ConsoleSpec{Host: "console.example.test", Port: 8443}},
		&cluster.Account{ID: "anna", Grants: []cluster.Grant{"operator:shop"}, InvitedUntil: at},
		&cluster.Session{ID: "hash", Accounts: []string{"anna"}, EndsAt: at}, &cluster.Audit{ID: "1", Who: "anna"},
		sampleEdge(), sampleCertificate(at),
		&cluster.Volume{ID: "volume1", Name: "data", Home: "w1"},
		&cluster.RegistryLogin{Spec: cluster.RegistryLoginSpec{Prefix: "registry.example.test/acme"}, Password: "none"},
		&cluster.OwnCertificate{
			OwnCertificateInfo: cluster.OwnCertificateInfo{Secret: "tls", Names: []string{"*.a.test"}, NotAfter: at},
			Pair:               httproute.KeyPair{Chain: "chain\n", Key: "key\n"},
		},
		&cluster.Policy{Spec: cluster.PolicySpec{
			Stacks:      "shop*",
			Default:     cluster.Amounts{NanoCPUs: 5e8, MemoryBytes: 1 << 28, Pids: 100},
			Total:       cluster.Amounts{MemoryBytes: 1 << 40},
			Constraints: []string{"node.role==worker"},
			Hosts:       []string{"*.shop.test"},
			Ports:       []string{"8000-8099"},
			Egress:      "public",
		}},
		&cluster.PreviewRules{ID: "shop", Spec: cluster.PreviewSpec{Domain: "preview.test", Max: 1, TTL: time.Hour}},
		&cluster.Variables{
			Stack:   "shop",
			Secrets: map[string][]byte{"shop_key": {0xff}},
			VariableSet: cluster.VariableSet{Number: 2, Files: []string{".env"}, Variables: []cluster.Variable{
				{VariableID: cluster.VariableID{File: ".env", Name: "A"}, Value: "b\n", ChangedIn: 2, ChangedAt: at},
			}},
		},
		sampleOperation(at),
		sampleLocks(),
		&cluster.Maintenance{ID: "shop", IsOn: true, Spec: cluster.MaintenanceSpec{
			Page:       "<h1>Back soon</h1>\n",
			RetryAfter: time.Minute,
		}},
		&cluster.Preview{ID: "shop--a", Parent: "shop", Left: time.Hour},
		sampleStack(at), sampleFollow(), sampleImage(at), &cluster.UnlockKey{ID: cluster.SingletonID}}
}

func sampleStack(at time.Time) *cluster.Stack {
	spec := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "shop_web"}}
	return &cluster.Stack{
		ID:       "shop",
		Outcomes: []cluster.Outcome{{Number: 1, ID: "config1", State: cluster.RevisionFailed, Service: spec.Name}},
		Rollout: &cluster.Rollout{
			Author:    cluster.Author{Name: "anna", Grants: []cluster.Grant{"operator:shop"}},
			Changes:   []*cluster.ServiceChange{{Name: spec.Name, Spec: spec, Progress: cluster.ChangeHeld}},
			StartedAt: at,
		},
	}
}

func sampleLocks() *cluster.Locks {
	route := cluster.Lock{
		Class:      cluster.LockLogin,
		Host:       "shop.test",
		Rule:       "Host(`shop.test`)",
		Priority:   17,
		Owner:      "shop_web",
		Services:   []string{"shop_web"},
		Exceptions: []cluster.LockException{{Way: "8080/tcp", Service: "shop_web", IsBeside: true}},
	}
	port := cluster.Lock{
		Class:  cluster.LockAddress,
		Ports:  reach.PortRange{First: 5432, Last: 5432, Protocol: "tcp"},
		Target: 5432,
		Owner:  "shop_db",
		Value:  "127.0.0.1",
	}
	return &cluster.Locks{
		ID:       "shop",
		Items:    []cluster.Lock{route, port},
		Unlocked: []cluster.Unlock{{Address: "5432/tcp", IsByAdmin: true}},
	}
}

// sampleOperation returns a restart that waits for its first service, and has a century to do so.
func sampleOperation(at time.Time) *cluster.Operation {
	return &cluster.Operation{
		ID:     "operation1",
		Stack:  "shop",
		Action: cluster.OperationRestart,
		Author: cluster.Author{Name: "anna", Via: "token", Grants: []cluster.Grant{"operator:shop"}},
		Stages: [][]cluster.OperationStep{
			{{Action: cluster.OperationRestart, Object: cluster.KindService, Name: "web", ID: "service1"}},
		},
		Timeout:   100 * 365 * 24 * time.Hour,
		KillAfter: new(time.Duration),
		Made:      1,
		MovedAt:   at,
	}
}

// sampleFollow returns a record whose owner is gone, so that no leader looks at its repository.
func sampleFollow() *cluster.Follow {
	return &cluster.Follow{
		ID:     "shop",
		Spec:   cluster.FollowSpec{URL: "https://git.example.test/shop.git", Ref: "main", Files: []string{"deploy"}},
		Owner:  cluster.FollowOwner{Name: "ben", Accounts: []string{"removed"}},
		Status: cluster.FollowStatus{Starts: 1, Digest: "digest"},
	}
}

func sampleImage(at time.Time) *cluster.Image {
	root := cluster.ImageBlob{MediaType: "application/vnd.oci.image.index.v1+json", Digest: "sha256:01", Size: 2}
	part := cluster.ImagePart{ImageBlob: root, Platform: swarm.Platform{OS: "linux", Architecture: "arm64"}, Node: "w1"}
	return &cluster.Image{
		ID:       root.Digest,
		Names:    []string{"app:1", "swarm.alt/shop/web"},
		Stack:    "shop",
		Sources:  []string{"one", "two"},
		Root:     root,
		Index:    "{}",
		Parts:    []cluster.ImagePart{part},
		Keepers:  []string{"w1", "w2"},
		UnusedAt: at,
		Holders:  []string{"w1"},
	}
}

func sampleEdge() *cluster.Edge {
	return &cluster.Edge{
		ID:         cluster.SingletonID,
		Token:      "token",
		AccountKey: []byte{0, 1, 0xff},
		Spec: cluster.EdgeSpec{
			Email:          "ops@example.test",
			CA:             "https://ca.example.test/directory",
			CACert:         "root\n",
			Constraints:    []string{"node.labels.edge==true"},
			TrustedProxies: []netip.Prefix{netip.MustParsePrefix("2001:db8::/32")},
			SkipDNSCheck:   true,
			DNSServer:      netip.MustParseAddrPort("192.0.2.1:53"),

			EABKeyID:        "kid",
			EABSecret:       "removed",
			TrustCloudflare: true,
		},
	}
}

func sampleCertificate(at time.Time) *cluster.Certificate {
	pair := httproute.KeyPair{Chain: "chain\n", Key: "key\n"}
	return &cluster.Certificate{
		ID:        "www.example.test",
		Pair:      pair,
		CA:        "https://ca.example.test/directory",
		NotAfter:  at.AddDate(100, 0, 0),
		RenewAt:   at.AddDate(99, 0, 0),
		Challenge: httproute.Challenge{Token: "token", Response: "response", ALPN: pair},
		Problem:   "refused",
		Failures:  1,
		RetryAt:   at.AddDate(98, 0, 0),
	}
}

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
