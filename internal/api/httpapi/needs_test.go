package httpapi

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
)

// Managers of different versions must agree on what is forwarded, so the paths are spelled out.
func TestNeedsOf(t *testing.T) {
	for _, tc := range []struct {
		want     Needs
		requests string
	}{
		{Needs{Leader: true, Previewable: true}, `
			POST /services/create, POST /services/x/update?version=3, DELETE /services/x,
			POST /nodes/x/update, DELETE /nodes/x?force=1, POST /swarm/update,
			POST /secrets/create, POST /secrets/x/update, DELETE /secrets/x, POST /shoal/v1/secrets/x/rotate,
			POST /configs/create, POST /configs/x/update, DELETE /configs/x, POST /shoal/v1/configs/x/rotate,
			POST /shoal/v1/services/x/run, POST /v1.24/services/create, POST /v1.56/shoal/v1/services/x/run,
			POST /shoal/v1/services/x/rebalance, POST /shoal/v1/swarm/finish-upgrade,
			POST /shoal/v1/volumes/update, POST /shoal/v1/volumes/adopt, POST /shoal/v1/volumes/forget,
			POST /shoal/v1/volumes/move, POST /shoal/v1/volumes/recover, POST /shoal/v1/volumes/restore,
			POST /shoal/v1/volumes/cancel, POST /shoal/v1/volumes/backup,
			POST /shoal/v1/backup-places/create, POST /shoal/v1/backup-places/update, DELETE /shoal/v1/backup-places/x,
			POST /shoal/v1/alerts/rules, POST /shoal/v1/alerts/rules/x/update, DELETE /shoal/v1/alerts/rules/x,
			POST /shoal/v1/alerts/receivers, POST /shoal/v1/alerts/receivers/x/update,
			POST /shoal/v1/alerts/receivers/x/test, DELETE /shoal/v1/alerts/receivers/x,
			POST /shoal/v1/alerts/silences, DELETE /shoal/v1/alerts/silences/x,
			POST /shoal/v1/edge/enable, POST /shoal/v1/edge/disable,
			POST /shoal/v1/follows/x, POST /shoal/v1/follows/x/sync, DELETE /shoal/v1/follows/x,
			POST /shoal/v1/dns/zones, DELETE /shoal/v1/dns/zones/x?force=true, POST /shoal/v1/dns/names/x/reclaim,
			POST /shoal/v1/team/serve, POST /shoal/v1/team/stop, POST /shoal/v1/team/create, POST /shoal/v1/team/reset,
			POST /shoal/v1/team/reset-second-factor, POST /shoal/v1/team/second-factor-policy,
			POST /shoal/v1/team/grant, POST /shoal/v1/team/remove, POST /v1.56/shoal/v1/team/logout`},
		{Needs{Leader: true}, `POST /shoal/v1/tasks/x/shell`},
		{Needs{Leader: true, ReadOnly: true}, `
			GET /shoal/v1/follows/x, GET /shoal/v1/dns, GET /shoal/v1/services/x/autoscale?a=b`},
		{Needs{ReadOnly: true, Previewable: true}, `
			GET /swarm, GET /nodes, GET /nodes/x, GET /v1.56/services?status=1, GET /services/x, GET /tasks,
			GET /tasks/x, GET /networks, GET /networks/x, GET /secrets, GET /secrets/x, GET /configs, GET /configs/x,
			GET /shoal/v1/secrets/x/versions, GET /shoal/v1/configs/x/versions, GET /swarm/unlockkey,
			GET /shoal/v1/edge?check=1, GET /shoal/v1/team`},
		{Needs{ReadOnly: true}, `
			GET /shoal/v1/alerts?all=1, GET /shoal/v1/alerts/rules, GET /shoal/v1/alerts/receivers,
			GET /shoal/v1/alerts/silences, GET /shoal/v1/activity,
			HEAD /_ping, GET /info, GET /services/x/logs, GET /tasks/x/logs, GET /shoal/v1/services/x/explain`},
		{Needs{ReadOnly: true, Previewable: true}, `POST /shoal/v1/swarm/backup`},
		{Needs{Previewable: true}, `
			POST /networks/create, DELETE /networks/x, POST /networks/prune, POST /swarm/init, POST /swarm/join,
			POST /swarm/leave, POST /shoal/v1/swarm/address, POST /shoal/v1/swarm/restore, DELETE /shoal/v1/logs,
			POST /shoal/v1/backups/x/swarm`},
		{Needs{}, `
			POST /shoal/v1/reboot,
			POST /containers/create, PUT /containers/x/archive, POST /images/create, DELETE /volumes/x, PUT /volumes/x,
			POST /networks/x/connect, POST /networks/x/disconnect, POST /swarm/unlock, POST /shoal/v1/dryruns,
			POST /shoal/v1/dryruns/node, DELETE /shoal/v1/dryruns/x, POST /shoal/v1/backups/x/password,
			POST /services/x/unknown, PUT /services/x, GET /unknown`},
	} {
		for request := range strings.SplitSeq(tc.requests, ",") {
			method, target, _ := strings.Cut(strings.TrimSpace(request), " ")
			if got := NeedsOf(httptest.NewRequest(method, target, nil)); got != tc.want {
				t.Errorf("%s %s: got %+v, want %+v", method, target, got, tc.want)
			}
		}
	}
}

func TestAVersionInThePathChangesNoNeeds(t *testing.T) {
	for _, r := range new(api).routes() {
		plain := NeedsOf(httptest.NewRequest(r.method, r.pattern, nil))
		if got := NeedsOf(httptest.NewRequest(r.method, "/v1.56"+r.pattern, nil)); got != plain {
			t.Errorf("%s with a version: got %+v, want %+v", r.key(), got, plain)
		}
	}
}

// A read loses its API version on the way to the leader, and Docker's reads depend on that.
func TestDockersReadsNeedNoLeader(t *testing.T) {
	for _, r := range new(api).routes() {
		if r.method == http.MethodGet && !strings.HasPrefix(r.pattern, "/shoal/v1/") && r.needs.Leader {
			t.Errorf("%s is forwarded to the leader", r.key())
		}
	}
}

func TestEveryWriteOfRecordsCanBePreviewed(t *testing.T) {
	exempt := []string{
		// These write only an audit entry.
		"POST /shoal/v1/tasks/{id}/shell", "POST /shoal/v1/tasks/{id}/forward", "POST /shoal/v1/builders/{id}/use",
		"POST /shoal/v1/tasks/{id}/debug", "POST /shoal/v1/stacks/{id}/folder/use",
		// As with an exec, no record shows what a command would do.
		"POST /shoal/v1/services/{id}/commands", "DELETE /shoal/v1/commands/{id}",
	}

	for _, r := range new(api).routes() {
		if r.needs.Leader && !r.needs.ReadOnly && !r.needs.Previewable && !slices.Contains(exempt, r.key()) {
			t.Errorf("%s is not previewable", r.key())
		}
	}
}
