package control_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/link/pki"
)

// The value of every key before a rotation, and the same as JSON writes it for bytes.
const stolenKey, stolenKeyInBase64 = "stolen", "c3RvbGVu"

func writeChanges(t *testing.T, s *store.Store, changes ...store.Change) {
	t.Helper()
	_, err := s.Update(t.Context(), func(tx *store.Tx) error {
		for _, c := range changes {
			tx.Write(c)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func newRobbedSwarm(t *testing.T) (*control.Control, *store.Store) {
	c, s := newEdgeControl(t)
	ca, err := pki.NewAuthority(time.Now())
	if err != nil {
		t.Fatal(err)
	}

	volume := &cluster.Volume{ID: "v", Name: "db", Epoch: 1}
	volume.Settings.Backup.Place = "far"
	for stored := range store.List[*cluster.Node](s.Snapshot()) {
		n := cluster.ShallowCopy(stored)
		n.Status.State, volume.Home = swarm.NodeStateReady, n.ID
		writeChanges(t, s, store.PutBoth(n))
	}

	sw := cluster.ShallowCopy(s.Snapshot().Swarm())
	sw.JoinTokens = swarm.JoinTokens{Worker: stolenKey, Manager: stolenKey}
	sw.Spec.EncryptionConfig.AutoLockManagers = true
	writeChanges(t, s, store.PutBoth(sw))

	const only = cluster.SingletonID
	for _, record := range []cluster.Object{
		volume,
		&cluster.Authority{
			ID:            only,
			Cert:          ca.Cert,
			PrivateKey:    ca.PrivateKey,
			OneTimeTokens: []cluster.OneTimeToken{{Digest: stolenKey}},
		},
		&cluster.UnlockKey{ID: only, Bytes: []byte(stolenKey)},
		&cluster.Edge{ID: only, AccountKey: []byte(stolenKey)},
		&cluster.Certificate{ID: "shop.test", CA: stolenKey},
		&cluster.Console{ID: only, Enabled: true, CA: cluster.ConsoleCA{Cert: stolenKey, Key: stolenKey}},
		&cluster.Account{
			ID:           "ann",
			PasswordHash: stolenKey,
			Invitation:   stolenKey,
			SecondFactor: &cluster.SecondFactor{Key: stolenKey},
		},
		&cluster.Account{ID: cluster.TokenPrefix + stolenKey},
		&cluster.Session{ID: stolenKey},
		&cluster.BackupPlace{Spec: cluster.BackupPlaceSpec{Name: "far", Address: "/far"}, Password: stolenKey},
	} {
		writeChanges(t, s, store.Create(record))
	}
	return c, s
}

func replaceKeys(t *testing.T, c *control.Control, addresses map[string]string, failure error) error {
	req := shoalapi.KeyRotationRequest{Addresses: addresses}
	return c.ReplaceKeys(t.Context(), req, func(a cluster.BackupAccess) (cluster.BackupAccess, error) {
		a.Password = cluster.NewID()
		return a, failure
	})
}

func TestKeyRotationIsOneWrite(t *testing.T) {
	c, s := newRobbedSwarm(t)
	index := s.Index()
	expect := func(err error, want string, writes uint64) {
		t.Helper()
		if !strings.Contains(fmt.Sprint(err), want) || s.Index() != index+writes {
			t.Fatalf("got %v after %d writes, want %q after %d", err, s.Index()-index, want, writes)
		}
	}

	expect(replaceKeys(t, c, map[string]string{"near": "/new"}, nil), "no backup repository", 0)
	expect(replaceKeys(t, c, map[string]string{"far": "/typo"}, errors.New("unreachable")), "No key was replaced", 0)
	expect(replaceKeys(t, c, map[string]string{"far": "/new"}, nil), "<nil>", 1)
	expect(replaceKeys(t, c, map[string]string{"far": "/new"}, nil), "<nil>", 1)
	expect(replaceKeys(t, c, map[string]string{"far": "/other"}, nil), "unfinished rotation", 1)
	expect(c.FinishKeyRotation(t.Context()), "still trust the old CA", 1)

	wantNoStolenKey(t, s.Snapshot())

	status, err := c.KeyRotation(t.Context())
	if !slices.Contains(status.Waiting, "the backup of volume db") || !strings.Contains(fmt.Sprint(status), "[ann]") {
		t.Errorf("got %+v, %v, want a wait for db and a step for ann", status, err)
	}
}

func wantNoStolenKey(t *testing.T, snap *store.Snapshot) {
	t.Helper()
	for _, kind := range cluster.Kinds() {
		for record := range snap.OfKind(kind) {
			text, _ := json.Marshal(record)
			hasOldKey := strings.Contains(string(text), stolenKey) || strings.Contains(string(text), stolenKeyInBase64)
			p, isPlace := record.(*cluster.BackupPlace)
			if want := isPlace && snap.BackupAccess(p).ReadOnly; hasOldKey != want {
				t.Errorf("only a read-only repository must keep its key, but there is the %s %s", kind, text)
			}
		}
	}
}

func TestKeyRotationGoesOnWithoutARepository(t *testing.T) {
	c, s := newRobbedSwarm(t)
	if err := replaceKeys(t, c, nil, errors.New("unreachable")); err != nil {
		t.Fatal(err)
	}
	wantNoStolenKey(t, s.Snapshot())

	status, err := c.KeyRotation(t.Context())
	failures := fmt.Sprint(status.Failures)
	if !strings.Contains(failures, "unreachable") || slices.Contains(status.Waiting, "the backup of volume db") {
		t.Errorf("got %+v, %v, want the cause, and no wait for db", status, err)
	}

	// Only the first update creates the repository, so that a share that is not mounted later gets no second one.
	for _, wantCreate := range []bool{true, false} {
		req := cluster.BackupPlaceRequest{BackupPlaceSpec: cluster.BackupPlaceSpec{Name: "far", Address: "/new"}}
		prepare := func(_ cluster.BackupAccess, mayCreate bool) (none cluster.BackupPlaceResult, _ error) {
			if mayCreate != wantCreate {
				t.Errorf("got mayCreate %v, want %v", mayCreate, wantCreate)
			}
			return none, nil
		}
		if _, err := c.PutBackupPlace(t.Context(), req, false, prepare); err != nil {
			t.Fatal(err)
		}
	}

	if v, _ := store.Get[*cluster.Volume](s.Snapshot(), "v"); v.BackupRequests.Count != 2 {
		t.Errorf("got %d requests for a backup, want the rotation's and the first update's", v.BackupRequests.Count)
	}
}

func TestKeyRotationSparesARestoredDump(t *testing.T) {
	c, s := newRobbedSwarm(t)
	for v := range store.List[*cluster.Volume](s.Snapshot()) {
		restored := cluster.ShallowCopy(v)
		restored.HoldsDump = true
		writeChanges(t, s, store.PutSpec(restored))
	}

	index := s.Index()
	if err := replaceKeys(t, c, nil, nil); !strings.Contains(fmt.Sprint(err), "restored dump") || s.Index() != index {
		t.Errorf("got %v after %d writes, want a refusal that changes nothing", err, s.Index()-index)
	}
}

func TestKeyRotationBeginsAgainIfItsKeysMayBeStolen(t *testing.T) {
	for name, happen := range map[string]func(*testing.T, *store.Store){
		"a day later": func(*testing.T, *store.Store) { time.Sleep(25 * time.Hour) },
		"after a node's removal": func(t *testing.T, s *store.Store) {
			time.Sleep(time.Minute)
			writeChanges(t, s, store.Create(&cluster.Claim{ID: cluster.ClaimRemoved("n"), Owner: "n"}))
		},
		"after a restore": func(t *testing.T, s *store.Store) {
			sw := cluster.ShallowCopy(s.Snapshot().Swarm())
			sw.Epoch++
			writeChanges(t, s, store.PutBoth(sw))
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			c, s := newRobbedSwarm(t)
			if err := replaceKeys(t, c, nil, nil); err != nil {
				t.Fatal(err)
			}

			happen(t, s)
			err := replaceKeys(t, c, nil, nil)
			if got := s.Snapshot().Count(cluster.KindBackupPlace); got != 3 {
				t.Errorf("%s: got %d repositories and %v, want two retired ones and a new one", name, got, err)
			}
		})
	}
}
