package node

import (
	"cmp"
	"context"
	"net/http"
	"strconv"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/api/console"
	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/node/rpc"
)

// admitBuilds checks each request for the build of a stack's image, and gives it the swarm's logins for its bases.
func (n *localNode) admitBuilds(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost || httpapi.WithoutVersion(r.URL.Path) != shoalapi.PathBuild {
			next.ServeHTTP(w, r)
			return
		}

		// The body ends only after the response. Without this, every refusal from here on would wait for that end.
		w.Header().Set("Connection", "close")
		if err := n.admitBuild(r); err != nil {
			rpc.Respond(w, nil, err)
			return
		}

		query := r.URL.Query()
		r.Header[shoalapi.HeaderLogin] = n.control.LendToBuild(r.Context(), query.Get("stack"), query["base"])
		next.ServeHTTP(w, n.withRoleOfBuild(r))
	})
}

// withRoleOfBuild makes the sender of an admitted build the operator of just its stack, in two cases. The stack may
// have inputs that no admin has accepted. Or it is a preview that another node builds: a worker knows no previews, so
// it would refuse a previewer, and would not restrict an admin.
func (n *localNode) withRoleOfBuild(r *http.Request) *http.Request {
	m, builder, stack := n.manager(), r.Header.Get(shoalapi.HeaderNode), r.URL.Query().Get("stack")
	if m == nil {
		return r
	}

	var number *uint64
	if read, err := strconv.ParseUint(r.URL.Query().Get("variables"), 10, 64); err == nil {
		number = &read
	}

	who, _ := roles.PersonFrom(r.Context())
	isPreview := m.Store().Snapshot().Preview(stack) != nil
	isRemotePreview := isPreview && builder != "" && builder != m.NodeID()
	isRestricted := !isPreview && who.May(roles.Administer, "") && n.control.RestrictsBuild(stack, number)
	if !isRemotePreview && !isRestricted {
		return r
	}

	who.Grants = []cluster.Grant{cluster.OperatorOf(stack)}
	return r.WithContext(roles.WithPerson(r.Context(), who))
}

// admitBuild holds a build to its stack's policy. It then has the leader check the node, and record the build. An
// admin's goes on without the record.
func (n *localNode) admitBuild(r *http.Request) error {
	r.Header.Del(shoalapi.HeaderEgress)
	if m := n.manager(); m != nil {
		builder := cmp.Or(r.Header.Get(shoalapi.HeaderNode), m.NodeID())
		egress, err := n.control.ConfineBuild(r.Context(), builder, r.URL.Query().Get("stack"))
		if err != nil {
			return err
		}

		r.Header.Set(shoalapi.HeaderEgress, egress)
		r.Header.Del("Connection") // a proxy drops the headers that it names
	}

	err := n.announceBuild(r)
	if who, _ := roles.PersonFrom(r.Context()); err != nil && who.May(roles.Administer, "") {
		n.log.Warn("cannot record a build in the activity", "error", err)
		return nil
	}
	return err
}

func (n *localNode) announceBuild(r *http.Request) error {
	ctx, cancel := context.WithTimeout(r.Context(), shellAuditTimeout)
	defer cancel()

	m := n.manager()
	if m == nil {
		return errdefs.ErrUnavailable.WithMessage(control.NotManager)
	}

	builder := cmp.Or(r.Header.Get(shoalapi.HeaderNode), m.NodeID())
	return console.Announce(ctx, n.localAPI(), shoalapi.PathBuilderUse.For(builder)+"?"+r.URL.Query().Encode())
}
