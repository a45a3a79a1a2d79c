package httpapi

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// maxBackupSize limits an uploaded backup, in bytes. A swarm with 100,000 tasks needs about 200 MB.
const maxBackupSize = 2 << 30

// imageBackupTimeout bounds a backup of images, which may have to be fetched first.
const imageBackupTimeout = 6 * time.Hour

// Maintenance provides a swarm's health checks, backups and recovery.
type Maintenance interface {
	// Health queries all managers, waiting at most a few seconds for each. It works without a leader or quorum. It
	// returns Unavailable if this node is not a manager.
	Health(ctx context.Context) (*shoalapi.SwarmHealth, error)
	// Backup writes all records, including keys and secrets, from this manager's replica. Errors before the first
	// write are as for [Control]. A later error leaves a truncated backup, which Restore rejects.
	Backup(ctx context.Context, w io.Writer) error
	// BackupImages writes an archive with the images of the services' current specs that only the swarm has, and of
	// which a copy is up. It returns NotFound if there are none. BackupImagesTo stores that archive in a backup place.
	BackupImages(ctx context.Context, w io.Writer) error
	BackupImagesTo(ctx context.Context, place string) (id string, err error)
	// Restore creates a single-node swarm from a backup. It returns Unavailable if the node is in a swarm, and
	// InvalidArgument for an invalid backup or address. In those cases nothing changes.
	Restore(ctx context.Context, r RestoreRequest, backup io.Reader) (nodeID string, err error)
	// Readdress changes this manager's advertise address. It returns InvalidArgument, and changes nothing, if the
	// address is invalid or the leader cannot reach it. It returns Unavailable if the swarm could not be notified
	// yet.
	Readdress(ctx context.Context, advertise string) error
	// CheckNetworks compares the network records with each node's received configuration and kernel state, waiting at
	// most a few seconds per node. If ref is set, it checks only that network, or returns NotFound.
	CheckNetworks(ctx context.Context, ref string) (*shoalapi.NetworkCheck, error)
	// Ports lists the ports that Shoal opens on all nodes.
	Ports(ctx context.Context) (*shoalapi.Ports, error)
}

// RestoreRequest holds the addresses of the restored node, as in swarm.InitRequest.
type RestoreRequest struct {
	ListenAddr    string
	AdvertiseAddr string
	DataPathAddr  string
}

func (a *api) maintenanceRoutes() []route {
	with := requireBackend(a.Maintenance != nil, "swarms")
	return []route{
		get(shoalapi.PathSwarmHealth, with(serveResult(a.Maintenance, Maintenance.Health))).
			describe("getSwarmHealth", "Asks all managers for the swarm's health. Works without a quorum").
			returns(shoalapi.SwarmHealth{}),
		get(shoalapi.PathNetworkCheck, with(a.checkNetworks)).
			describe("checkNetworks", "Compares the networks with each node's kernel").
			query(textParam("network", "Selects one network")).
			returns(shoalapi.NetworkCheck{}),
		get(shoalapi.PathPorts, with(serveResult(a.Maintenance, Maintenance.Ports))).
			describe("listPorts", "Lists the open ports of all nodes, their IP allowlists and the dropped packets").
			returns(shoalapi.Ports{}),

		post(shoalapi.PathSwarmBackup, with(a.backupSwarm)).onThisNode().readOnly().previewable().noTimeout().
			describe("backUpSwarm", "Returns a backup of the cluster state, with keys and secrets unencrypted").
			returnsMedia(shoalapi.MediaTypeBackup),
		post(shoalapi.PathBackupImages, with(a.backupImages)).onThisNode().readOnly().withTimeout(imageBackupTimeout).
			describe("backUpImages", "Returns an archive with the images of current specs that only the swarm has").
			returnsMedia(mediaTypeTar),
		post(shoalapi.PathPlaceImages, with(a.backupImagesTo)).onThisNode().withTimeout(imageBackupTimeout).
			describe("storeImageBackup", "Stores the archive of `/swarm/backup/images` in a backup repository").
			returns(shoalapi.Created{}),
		get(shoalapi.PathSwarmBackup, refuseBackupByGet).
			describe("refuseBackupByGet",
				"Tells an old client to use POST. Always responds with 405, because read-only proxies of the socket "+
					"let every GET pass").
			worksOnAnyNode().internal(),

		post(shoalapi.PathSwarmAddress, with(a.readdress)).onThisNode().previewable().
			withTimeout(membershipTimeout).
			describe("changeManagerAddress", "Changes this manager's address").
			query(textParam("advertise", "The new address").required()),
		post(shoalapi.PathSwarmRestore, with(a.restoreSwarm)).onThisNode().previewable().
			withTimeout(membershipTimeout).
			describe("restoreSwarm",
				"Restores a backup on a node that is not in a swarm. Makes the node the only manager, and returns "+
					"its ID").
			query(
				textParam("advertise", "The address at which other nodes reach this node"),
				textParam("listen", "The address on which the node listens"),
				textParam("datapath", "The address for traffic between containers"),
			).
			takesMedia(shoalapi.MediaTypeBackup).returns("").worksOnAnyNode(),
	}
}

func (a *api) checkNetworks(c *call) error {
	n, err := a.Maintenance.CheckNetworks(c.Context(), c.query.Get("network"))
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, n)
}

func (a *api) readdress(c *call) error {
	return a.Maintenance.Readdress(c.Context(), c.query.Get("advertise"))
}

func refuseBackupByGet(c *call) error {
	c.w.Header().Set("Allow", http.MethodPost)
	return &statusError{
		http.StatusMethodNotAllowed,
		"a backup holds the swarm's keys and secrets and is not served by GET: " +
			"use POST " + shoalapi.PathSwarmBackup + ", or upgrade the shoal client",
	}
}

// backupSwarm streams a backup. A failure midway aborts the connection and leaves the client's copy truncated.
func (a *api) backupSwarm(c *call) error {
	c.w.Header().Set("Content-Type", shoalapi.MediaTypeBackup)
	return a.Maintenance.Backup(c.Context(), c.w)
}

func (a *api) backupImages(c *call) error {
	c.w.Header().Set("Content-Type", mediaTypeTar)
	return a.Maintenance.BackupImages(c.Context(), c.w)
}

func (a *api) backupImagesTo(c *call) error {
	id, err := a.Maintenance.BackupImagesTo(c.Context(), c.pathParam)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, shoalapi.Created{ID: id})
}

func (a *api) restoreSwarm(c *call) error {
	if ct := c.Header.Get("Content-Type"); ct != shoalapi.MediaTypeBackup {
		return invalidArgument("unsupported Content-Type header (%s): must be '%s'", ct, shoalapi.MediaTypeBackup)
	}

	id, err := a.Maintenance.Restore(c.Context(), RestoreRequest{
		ListenAddr:    c.query.Get("listen"),
		AdvertiseAddr: c.query.Get("advertise"),
		DataPathAddr:  c.query.Get("datapath"),
	}, http.MaxBytesReader(c.w, c.Body, maxBackupSize))
	if tooLarge := (*http.MaxBytesError)(nil); errors.As(err, &tooLarge) {
		return &statusError{
			http.StatusRequestEntityTooLarge,
			fmt.Sprintf("request body too large: a backup may have at most %d bytes", maxBackupSize),
		}
	}
	if err != nil {
		return err
	}

	return c.writeJSON(http.StatusOK, id)
}
