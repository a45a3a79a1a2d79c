package httpapi_test

import (
	"context"
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/api/httpapi/apitest"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack"
	"shoal.dev/shoal/internal/edge/owncert/certtest"
	"shoal.dev/shoal/internal/lib/logquery"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/link/pki"
)

// newCompleteAPI returns an API with a backend for every route: the real control where the cluster state is enough,
// and otherwise a mock that returns a sample.
func newCompleteAPI(t *testing.T) http.Handler {
	sw, eng := apitest.NewSwarm(apitest.Manager), apitest.NewEngine()
	t.Cleanup(eng.Close)
	seedSwarm(t, sw)

	c, node := apitest.Config(eng, sw), mockNode{emptyNode{sw.Control}}
	c.Logins, c.Policies, c.Homes = sw.Control, sw.Control, sw.Control
	c.Stacks, c.Follows = mockRestores{stack.New(sw.Control)}, stack.New(sw.Control)
	c.Alerts, c.Backups, c.Disasters, c.DNS, c.DryRuns, c.Edge = node, node, node, node, node, node
	c.Keeper, c.LogSearch, c.Metrics, c.OneOff, c.Power, c.Team = node, node, node, node, node, node
	c.Control, c.FollowLogs, c.SwarmImages = node, node, node
	c.Builder, c.Doctor = &apitest.Builder{}, &mockDoctor{}
	c.DiskReport = node
	c.Maintenance, c.Scheduler = mockManager{sw}, mockManager{sw}
	return httpapi.New(c)
}

// seedSwarm adds what testdata/routes.txt cannot create with requests.
func seedSwarm(t *testing.T, sw *apitest.Swarm) {
	ca, err := pki.NewAuthority(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	sw.Put(&cluster.Authority{ID: cluster.SingletonID, Cert: ca.Cert, PrivateKey: ca.PrivateKey})

	for name, state := range map[string]swarm.NodeState{"node2": swarm.NodeStateReady, "gone": swarm.NodeStateDown} {
		n := &cluster.Node{Level: cluster.Level}
		n.ID, n.Description.Hostname, n.Status.State = name, name, state
		n.Spec = swarm.NodeSpec{Role: swarm.NodeRoleWorker, Availability: swarm.NodeAvailabilityActive}
		sw.Put(n)
	}

	replicas := map[string]cluster.VolumeReport{"node2": {CopyEpoch: 1, CopiedAt: time.Now()}}
	sw.Put(
		&cluster.Volume{ID: "lost", Name: "lost", Home: "gone", Epoch: 1, CopyOn: []string{"node2"}, Reports: replicas},
		&cluster.BackupPlace{Spec: cluster.BackupPlaceSpec{Name: "vault", Address: "/vault"}, Password: "hush"},
		&cluster.BackupPlace{Spec: cluster.BackupPlaceSpec{Name: "spare", Address: "/spare"}, Password: "hush"},
		&cluster.Stack{ID: "gone", SavedRestrictions: []cluster.SavedRestriction{{Service: "gone_web", Part: "ports"}}},
		&cluster.Image{ID: "sha256:1", Names: []string{"swarm.alt/shop/web"}, Holders: []string{apitest.NodeID}},
	)

	cert, key := certtest.New(t, 90, "shop.test")
	secret := swarm.SecretSpec{Annotations: swarm.Annotations{Name: "cert"}, Data: []byte(cert + key)}
	if _, err := sw.Control.CreateSecret(t.Context(), secret); err != nil {
		t.Fatal(err)
	}

	sw.Control.Activate(&control.Manager{
		NodeID:      apitest.NodeID,
		Store:       sw.Store,
		ReadBarrier: func(context.Context) error { return nil },
		Leader:      func() string { return apitest.NodeID },
		DNS:         mockNode{},
	})
}

// mockRestores stands in for the nodes that would have a stack's checkpoint.
type mockRestores struct{ *stack.Controller }

func (mockRestores) RestoreStack(context.Context, string, shoalapi.StackRestore) (*shoalapi.StackRestorePlan, error) {
	return newSample[*shoalapi.StackRestorePlan](), nil
}

// PutStackToSleep succeeds although no task runs.
func (mockRestores) PutStackToSleep(context.Context, string) error { return nil }

// mockNode adds to the real control what needs a machine, other nodes or the outside world.
type mockNode struct{ emptyNode }

func (mockNode) End(context.Context, string) {}

func (mockNode) SearchLogs(_ context.Context, _ logquery.Request, emit func([]logquery.Message) error) error {
	return emit([]logquery.Message{{Line: newSample[*logquery.Line]()}, {Summary: newSample[*logquery.Summary]()}})
}

func (mockNode) ForgetLogs(context.Context, []string) (logquery.Forgotten, error) {
	return newSample[logquery.Forgotten](), nil
}

func (mockNode) CheckZone(context.Context, cluster.DNSZoneSpec) error { return nil }

func (mockNode) Reclaim(context.Context, string, string) error { return nil }

func (mockNode) DescribeNames(*store.Snapshot) []cluster.DNSName {
	return newSample[[]cluster.DNSName]()
}

func (mockNode) TestReceiver(context.Context, string) (*cluster.ReceiverTest, error) {
	return newSample[*cluster.ReceiverTest](), nil
}

func (mockNode) ListBackups(context.Context, string, cluster.BackupQuery) ([]cluster.Backup, error) {
	return newSample[[]cluster.Backup](), nil
}

func (mockNode) BackUpSwarm(context.Context, string) (string, error) { return newSample[string](), nil }

func (mockNode) SetBackupPlace(context.Context, cluster.BackupPlaceRequest, bool) (cluster.BackupPlaceResult, error) {
	return newSample[cluster.BackupPlaceResult](), nil
}

func (mockNode) RotateKeys(context.Context, shoalapi.KeyRotationRequest) error { return nil }

func (mockNode) BackupStatus(context.Context, bool) (shoalapi.BackupStatus, error) {
	return newSample[shoalapi.BackupStatus](), nil
}

func (mockNode) PlanRestore(context.Context, shoalapi.RestoreRequest) (*cluster.RestorePlan, error) {
	return newSample[*cluster.RestorePlan](), nil
}

func (mockNode) BeginRestore(context.Context, shoalapi.RestoreRequest) ([]string, error) {
	return newSample[[]string](), nil
}

func (mockNode) RestoreStatus(context.Context) (shoalapi.RestoreStatus, error) {
	return newSample[shoalapi.RestoreStatus](), nil
}

func (mockNode) Open(context.Context) (string, error) { return newSample[string](), nil }

func (mockNode) OpenOnNode(context.Context) (string, error) { return newSample[string](), nil }

func (mockNode) Changes(context.Context, string) ([]shoalapi.DryRunChange, error) {
	return newSample[[]shoalapi.DryRunChange](), nil
}

func (mockNode) Plan(context.Context, string) ([]shoalapi.DryRunChange, error) {
	return newSample[[]shoalapi.DryRunChange](), nil
}

func (mockNode) PlanByFieldNames(context.Context, string) ([]shoalapi.DryRunChange, error) {
	return newSample[[]shoalapi.DryRunChange](), nil
}

func (mockNode) FollowLog(context.Context, string, string, int) (*shoalapi.FollowLog, error) {
	return newSample[*shoalapi.FollowLog](), nil
}

func (mockNode) CheckEdge(context.Context) (*cluster.EdgeStatus, error) {
	return newSample[*cluster.EdgeStatus](), nil
}

func (mockNode) CheckTeam(context.Context) (*cluster.Team, error) {
	return newSample[*cluster.Team](), nil
}

func (mockNode) FindCheckpoint(string, string) string { return "" }

func (mockNode) VolumeProgress(context.Context, bool, ...string) []cluster.VolumeProgress {
	return newSample[[]cluster.VolumeProgress]()
}

func (mockNode) Metrics(context.Context, usage.Query) (*usage.Result, error) {
	return newSample[*usage.Result](), nil
}

func (mockNode) Requests(context.Context, string) (*shoalapi.Requests, error) {
	return newSample[*shoalapi.Requests](), nil
}

func (mockNode) KeepCommand(string, bool) error { return nil }

func (mockNode) InspectBoot() shoalapi.Boot { return newSample[shoalapi.Boot]() }

func (mockNode) Reboot(context.Context, string) error { return nil }

func (mockNode) AddImage(context.Context, shoalapi.AddImage) (*shoalapi.SwarmImage, error) {
	return newSample[*shoalapi.SwarmImage](), nil
}

func (mockNode) PromoteService(context.Context, string) error { return nil }

func (mockNode) Activity(context.Context, cluster.AuditQuery) ([]*cluster.Audit, error) {
	return newSample[[]*cluster.Audit](), nil
}

func (mockNode) ReportDisk(context.Context) (*shoalapi.DiskReport, error) {
	return &shoalapi.DiskReport{
		Categories: []shoalapi.DiskCategory{{Name: "logs", Size: 1, Limit: 2}},
		Stacks:     []shoalapi.StackDiskUsage{{Stack: "shop", Logs: 1, Total: 1}},
	}, nil
}

type mockDoctor struct{ apitest.Doctor }

func (*mockDoctor) CheckTunnels(context.Context, []string, bool) ([]shoalapi.Tunnel, error) {
	return newSample[[]shoalapi.Tunnel](), nil
}

// mockManager answers what a manager without running tasks would refuse.
type mockManager struct{ *apitest.Swarm }

func (mockManager) Restore(context.Context, httpapi.RestoreRequest, io.Reader) (string, error) {
	return newSample[string](), nil
}

func (mockManager) CanaryProgress(context.Context, string) (*cluster.CanaryProgress, error) {
	return newSample[*cluster.CanaryProgress](), nil
}
