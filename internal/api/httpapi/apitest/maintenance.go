package apitest

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// FaultyService names a service whose presence injects faults: backups are truncated, a manager is unreachable and
// the network check fails.
const FaultyService = "torn"

// encodeBackup wraps records in a header and digest that the client accepts.
func encodeBackup(records string) []byte {
	b := []byte("SHOALBK1" + records)
	sum := sha256.Sum256(b)
	return append(b, sum[:]...)
}

// Backup writes a dummy backup. It fails midway if the service [FaultyService] exists.
func (f *Swarm) Backup(_ context.Context, w io.Writer) error {
	if err := f.checkManager(); err != nil {
		return err
	}

	f.mu.Lock()
	_, torn := f.ByName[FaultyService]
	f.mu.Unlock()
	b := encodeBackup("records")
	if torn {
		b = b[:12]
	}

	_, err := w.Write(b)
	if torn {
		err = errors.New("the manager stopped")
	}

	return err
}

// Restore accepts only the output of Backup.
func (f *Swarm) Restore(_ context.Context, r httpapi.RestoreRequest, body io.Reader) (string, error) {
	if f.Active {
		return "", errdefs.ErrUnavailable.WithMessage(
			`This node is already part of a swarm. Use "docker swarm leave" to leave this swarm and join another one.`)
	}
	if strings.Contains(r.AdvertiseAddr, "/") {
		return "", errdefs.ErrInvalidArgument.WithMessage(
			"advertise address must be a non-zero IP address or network interface (with optional port number)")
	}

	b, err := io.ReadAll(body)
	if err != nil {
		return "", err
	}
	if string(b) != string(encodeBackup("records")) {
		return "", errdefs.ErrInvalidArgument.WithMessage("not a usable backup")
	}

	f.Active = true
	return "node1id", nil
}

// Readdress only validates the address.
func (f *Swarm) Readdress(_ context.Context, advertise string) error {
	if err := f.checkManager(); err != nil {
		return err
	}
	if advertise == "" || strings.Contains(advertise, "/") {
		return errdefs.ErrInvalidArgument.WithMessage(
			"advertise address must be a non-zero IP address or network interface (with optional port number)")
	}
	return nil
}

// Health reports one healthy manager. The service [FaultyService] adds an unreachable one, and a service named
// "lonely" causes a loss of quorum.
func (f *Swarm) Health(context.Context) (*shoalapi.SwarmHealth, error) {
	if err := f.checkManager(); err != nil {
		return nil, err
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	h := &shoalapi.SwarmHealth{
		Status:    shoalapi.StatusOK,
		Reasons:   []string{},
		Leader:    "node1id",
		Epoch:     1,
		Voters:    1,
		Quorum:    1,
		Reachable: 1,
		Managers: []shoalapi.ManagerHealth{{
			ID:                  "node1id",
			Hostname:            "node1",
			Addr:                "198.51.100.1:2377",
			Voter:               true,
			Leader:              true,
			Reachable:           true,
			CertificateNotAfter: time.Now().Add(time.Hour * 24 * 90),
			DiskFree:            30e9,
			DiskTotal:           40e9,
		}},
	}
	lose := func(status string, n int, why string) {
		h.Status = status
		h.Reasons = append(h.Reasons, why)
		h.Voters += n
		h.Quorum = 2
		for i := range n {
			h.Managers = append(h.Managers, shoalapi.ManagerHealth{
				ID:          fmt.Sprintf("lost%d", i),
				Addr:        "198.51.100.9:2377",
				Voter:       true,
				LastContact: -1,
			})
		}
	}
	if _, ok := f.ByName[FaultyService]; ok {
		lose(shoalapi.StatusDegraded, 1, "manager lost0 at 198.51.100.9:2377 cannot be reached")
	}

	if _, ok := f.ByName["lonely"]; ok {
		lose(shoalapi.StatusNoQuorum, 2, "1 of 3 managers can be reached and 2 are needed: changes are refused")
		h.Leader = ""
	}

	return h, nil
}

// CheckNetworks reports a network named "shop", which has differences only if the service [FaultyService] exists.
func (f *Swarm) CheckNetworks(_ context.Context, ref string) (*shoalapi.NetworkCheck, error) {
	if err := f.checkManager(); err != nil {
		return nil, err
	}
	if ref != "" && ref != "shop" {
		return nil, errdefs.ErrNotFound.WithMessage("network " + ref + " not found")
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	result := shoalapi.NetworkOnNode{
		ID:          "shopid",
		Name:        "shop",
		NodeID:      "node1id",
		Hostname:    "node1",
		Differences: []string{},
	}
	out := &shoalapi.NetworkCheck{Networks: []shoalapi.NetworkOnNode{result}}
	if _, ok := f.ByName[FaultyService]; ok {
		out.Networks[0].Differences = []string{"route to 10.0.1.3"}
		out.Silent = []shoalapi.UncheckedNode{{
			NodeID:   "node2id",
			Hostname: "node2",
			Why:      "it has no connection to a manager",
		}}
	}

	return out, nil
}
