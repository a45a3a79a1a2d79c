package node

import (
	"cmp"
	"net/http"
	"path"
	"slices"

	"shoal.dev/shoal/internal/api/console"
	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/node/rpc"
)

var folderRoutes = []shoalapi.Pattern{
	shoalapi.PathFolderState, shoalapi.PathFolderUpload, shoalapi.PathFolderPush, shoalapi.PathFolderPull,
	shoalapi.PathFolderCopies, shoalapi.PathFolderList, shoalapi.PathFolderRead, shoalapi.PathFolderWrite,
}

// admitFolderUses has the leader check and record each request for a volume's files, because their node may be a
// worker, which knows no stacks.
func (n *localNode) admitFolderUses(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		pattern, stack := httpapi.RouteOf(r)
		if m := n.manager(); m != nil && slices.Contains(folderRoutes, shoalapi.Pattern(pattern)) {
			use := r.URL.Query()
			use.Set("node", cmp.Or(r.Header.Get(shoalapi.HeaderNode), m.NodeID()))
			use.Set("action", path.Base(pattern))
			err := console.Announce(r.Context(), n.localAPI(), shoalapi.PathFolderUse.For(stack)+"?"+use.Encode())
			if err != nil {
				rpc.Respond(w, nil, err)
				return
			}
		}

		next.ServeHTTP(w, r)
	})
}
