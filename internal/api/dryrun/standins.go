package dryrun

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack"
	"shoal.dev/shoal/internal/lib/logquery"
	"shoal.dev/shoal/internal/monitor/tasklog"
)

// Node checks requests that would change this node's membership. Each method fails as the real one would before its
// first step, and otherwise describes the change.
type Node interface {
	PreviewInit(ctx context.Context, r swarm.InitRequest) (shoalapi.DryRunChange, error)
	PreviewJoin(ctx context.Context, r swarm.JoinRequest) (shoalapi.DryRunChange, error)
	PreviewLeave(ctx context.Context, force bool) (shoalapi.DryRunChange, error)
	PreviewRestore(ctx context.Context, r httpapi.RestoreRequest, backup io.Reader) (shoalapi.DryRunChange, error)
	// PreviewReaddress returns a change without an action if the address is the present one.
	PreviewReaddress(ctx context.Context, advertise string) (shoalapi.DryRunChange, error)
}

// newAPI returns the API of a dry run. None of its backends can reach the real records.
func newAPI(cfg Config, forked *control.Control, outside *journal) http.Handler {
	s := standIn{Control: forked, cfg: cfg, outside: outside}
	member := memberStandIn{node: cfg.Node, outside: outside}
	return httpapi.New(httpapi.Config{
		Version:     cfg.Version,
		Control:     forked,
		Jobs:        forked,
		Follows:     followStandIn{stack.New(forked), outside},
		Upgrades:    forked,
		SwarmImages: forked,
		Logins:      forked,
		Policies:    forked,
		Stacks:      stack.New(forked).WithBackups(cfg.Backups),
		Networks:    networkBackend{forked, cfg.Host, outside},
		Alerts:      s,
		Backups:     s,
		Disasters:   cfg.Disasters,
		DNS:         s,
		Edge:        s,
		Homes:       s,
		Team:        s,
		Scheduler:   schedulerStandIn{control: forked},
		LogSearch:   logStandIn{outside: outside},
		Swarm:       member,
		Maintenance: member,
		Log:         cfg.Log,
	})
}

// maxJournalEntries bounds a dry run's journal. A command adds a few.
const maxJournalEntries = 10_000

// journal lists what a dry run's requests would do outside the records. It is safe for concurrent use.
type journal struct {
	mu      sync.Mutex
	entries []shoalapi.DryRunChange
}

func (j *journal) add(c shoalapi.DryRunChange) {
	j.mu.Lock()
	defer j.mu.Unlock()

	if len(j.entries) < maxJournalEntries {
		j.entries = append(j.entries, c)
	}
}

// note adds sentences to the change of a record, if the dry run ends with one.
func (j *journal) note(kind, name string, notes ...string) {
	j.add(shoalapi.DryRunChange{Kind: kind, Name: name, Notes: notes})
}

// mergeInto returns the changes of records together with the journal.
func (j *journal) mergeInto(changes []shoalapi.DryRunChange) []shoalapi.DryRunChange {
	j.mu.Lock()
	defer j.mu.Unlock()

	for _, entry := range j.entries {
		if entry.Action != "" {
			changes = append(changes, entry)
			continue
		}

		for i, c := range changes {
			if c.Kind == entry.Kind && (c.Name == entry.Name || c.ID == entry.Name) {
				changes[i].Notes = slices.Concat(c.Notes, entry.Notes)
			}
		}
	}
	return changes
}

// standIn is the copy's Control with what the daemon adds to it.
type standIn struct {
	*control.Control
	cfg     Config
	outside *journal
}

func (s standIn) TestReceiver(ctx context.Context, ref string) (*cluster.ReceiverTest, error) {
	r, err := s.Receiver(ctx, ref)
	if err != nil {
		return nil, err
	}

	s.outside.add(shoalapi.DryRunChange{
		Kind:   kindReceiver,
		Action: "test",
		Name:   r.Spec.Name,
		Notes:  []string{"The leader would send it a message.", "Not checked: whether the message arrives."},
	})
	return &cluster.ReceiverTest{}, nil
}

func (s standIn) SetBackupPlace(
	ctx context.Context,
	req cluster.BackupPlaceRequest,
	create bool,
) (cluster.BackupPlaceResult, error) {
	probe := func(a cluster.BackupAccess, mayCreate bool) (cluster.BackupPlaceResult, error) {
		return s.cfg.ProbePlace(ctx, req.Name, a, mayCreate)
	}
	result, err := s.PutBackupPlace(ctx, req, create, probe)
	if err != nil {
		return result, err
	}

	if req.TakeBack {
		s.outside.add(shoalapi.DryRunChange{Kind: kindPlace, Name: req.Name, Action: "take back"})
	}

	found := "Its repository exists and opens."
	if result.Created {
		found = "A new repository would be made there."
	}
	s.outside.note(kindPlace, req.Name, found, "Not checked: whether it takes writes, and other nodes reach it.")
	return result, nil
}

func (s standIn) RotateKeys(ctx context.Context, req shoalapi.KeyRotationRequest) error {
	return s.ReplaceKeys(ctx, req, func(a cluster.BackupAccess) (cluster.BackupAccess, error) {
		a.Password = cluster.NewID()
		found := "A new repository would be made there. Not checked: whether it takes writes."
		_, err := s.cfg.ProbePlace(ctx, a.Name, a, true)
		if err != nil {
			found = "No backups would be made until you fix this: " + err.Error()
		}

		s.outside.note(kindPlace, a.Name, found)
		return a, err
	})
}

// ListBackups is not needed: its route reads the real place, and a volume's restore can do without it.
func (standIn) ListBackups(context.Context, string, cluster.BackupQuery) ([]cluster.Backup, error) {
	return nil, errors.ErrUnsupported
}

func (s standIn) BackUpSwarm(ctx context.Context, place string) (id string, err error) {
	if _, err := s.BackupAccess(ctx, place); err != nil {
		return "", err
	}

	s.outside.add(newSwarmBackup("to the backup repository "+place,
		"Not checked: whether the repository can be reached."))
	return "", nil
}

func newSwarmBackup(where, unchecked string) shoalapi.DryRunChange {
	what := "The whole cluster state, with keys and secrets, would be saved " + where + "."
	return shoalapi.DryRunChange{Kind: "swarm", Action: "back up", Notes: []string{what, unchecked}}
}

func (s standIn) PutDNSZone(ctx context.Context, spec cluster.DNSZoneSpec) error {
	if err := s.Control.PutDNSZone(ctx, spec); err != nil {
		return err
	}

	name, err := cluster.ParseZoneName(spec.Name)
	s.outside.note(kindZone, name, "The zone can be read. Not checked: whether it takes updates.")
	return err
}

func (s standIn) ReclaimDNSName(ctx context.Context, name string) error {
	name, _, err := s.CheckReclaim(ctx, name)
	if err == nil {
		s.outside.add(shoalapi.DryRunChange{
			Kind:   "DNS name",
			Name:   name,
			Action: "reclaim",
			Notes:  []string{"This cluster's addresses would replace a standby's. Not checked: whether a task runs here."},
		})
	}
	return err
}

// followStandIn notes the deploys that a change of a Git deployment would start.
type followStandIn struct {
	*stack.Controller
	outside *journal
}

func (s followStandIn) Follow(ctx context.Context, stackName string, r shoalapi.FollowRequest) error {
	return s.noteDeployFromGit(stackName, s.Controller.Follow(ctx, stackName, r))
}

func (s followStandIn) SyncFollow(ctx context.Context, stackName string, options shoalapi.FollowSync) error {
	return s.noteDeployFromGit(stackName, s.Controller.SyncFollow(ctx, stackName, options))
}

func (s followStandIn) noteDeployFromGit(stackName string, err error) error {
	if err == nil {
		s.outside.add(shoalapi.DryRunChange{
			Kind:   "stack",
			Action: "deploy",
			Name:   stackName,
			Notes:  []string{"The leader would deploy the newest commit.", "Not checked: what the repository holds."},
		})
	}
	return err
}

func (s standIn) EnableEdge(ctx context.Context, spec cluster.EdgeSpec) error {
	if err := s.Control.EnableEdge(ctx, spec); err != nil {
		return err
	}

	s.outside.note(kindEdge, "", "Not checked: whether ports 80 and 443 are free on its nodes, and whether "+
		"certificates can be ordered.")
	return nil
}

// CheckEdge asks no node, since none serves the copy's edge, and leaves nothing for a client to wait for.
func (s standIn) CheckEdge(ctx context.Context) (*cluster.EdgeStatus, error) {
	status, err := s.Edge(ctx)
	if err != nil {
		return nil, err
	}

	for i := range status.Nodes {
		status.Nodes[i].Problem = ""
	}
	return status, nil
}

func (s standIn) CheckTeam(ctx context.Context) (*cluster.Team, error) {
	s.outside.note(kindConsole, "", "Not checked: whether the managers can serve it.")
	return s.Team(ctx)
}

// RecoverVolume adds the age of the copy, which the real command shows before it asks.
func (s standIn) RecoverVolume(ctx context.Context, req cluster.VolumeRequest) (string, error) {
	found, err := s.SwarmVolumes(ctx, req.Volume)
	if err != nil {
		return "", err
	}

	id, err := s.Control.RecoverVolume(ctx, req)
	if err != nil {
		return "", err
	}

	for _, v := range found {
		for _, c := range v.Copies {
			if c.NodeID == req.Node {
				s.outside.note(kindVolume, v.ID,
					"The volume replica dates from "+c.At.UTC().Format(time.DateTime)+" UTC.")
			}
		}
		if v.MayWrite {
			s.outside.note(kindVolume, v.ID, fmt.Sprintf("If %s still runs, two nodes would take writes.", v.Home))
		}
	}
	return id, nil
}

// The following stand-ins embed their interfaces as nil, for the methods whose routes are not previewable.

type schedulerStandIn struct {
	httpapi.Scheduler
	control *control.Control
}

func (s schedulerStandIn) Rebalance(ctx context.Context, ref string) error {
	return s.control.RebalanceService(ctx, ref)
}

// Autoscale is asked with every inspection of an autoscaled service. The copy has no leader to give a reason.
func (s schedulerStandIn) Autoscale(ctx context.Context, ref string) (*shoalapi.ServiceScale, error) {
	return s.control.Autoscale(ctx, ref)
}

type logStandIn struct {
	httpapi.LogSearch
	outside *journal
}

func (s logStandIn) ForgetLogs(_ context.Context, query []string) (none logquery.Forgotten, err error) {
	if _, err := tasklog.ParseWholeLogs(query); err != nil {
		return none, err
	}

	s.outside.add(shoalapi.DryRunChange{
		Kind:   "logs",
		Action: "remove",
		Name:   strings.Join(query, " "),
		Notes:  []string{"Every node would delete these kept logs.", "Not checked: which nodes have any."},
	})
	return none, nil
}

type memberStandIn struct {
	httpapi.Swarm
	httpapi.Maintenance
	node    Node
	outside *journal
}

func (s memberStandIn) record(change shoalapi.DryRunChange, err error) error {
	if err == nil {
		s.outside.add(change)
	}
	return err
}

func (s memberStandIn) Init(ctx context.Context, r swarm.InitRequest) (nodeID string, err error) {
	return "", s.record(s.node.PreviewInit(ctx, r))
}

func (s memberStandIn) Join(ctx context.Context, r swarm.JoinRequest) error {
	return s.record(s.node.PreviewJoin(ctx, r))
}

func (s memberStandIn) Leave(ctx context.Context, force bool) error {
	return s.record(s.node.PreviewLeave(ctx, force))
}

func (s memberStandIn) Restore(ctx context.Context, r httpapi.RestoreRequest, backup io.Reader) (string, error) {
	return "", s.record(s.node.PreviewRestore(ctx, r, backup))
}

func (s memberStandIn) Readdress(ctx context.Context, advertise string) error {
	return s.record(s.node.PreviewReaddress(ctx, advertise))
}

// Backup writes nothing.
func (s memberStandIn) Backup(context.Context, io.Writer) error {
	return s.record(newSwarmBackup("without encryption", "Not checked: whether the file can be written."), nil)
}
