package httpapi

import (
	"errors"
	"io/fs"
	"net/http"
	"os"
	"strings"
	"syscall"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// hostPathRoute is a POST, so that a proxy that lets a monitor only read does not show it the host's paths.
func (a *api) hostPathRoute() route {
	return post(shoalapi.PathHostPath, a.checkHostPath).onThisNode().readOnly().
		describe("checkHostPath", "Reports whether a path exists on the node, for a mount of `${PWD}/PATH`").
		query(textParam("path", "An absolute path").required()).
		returns(shoalapi.HostPath{}).worksOnAnyNode()
}

func (a *api) checkHostPath(c *call) error {
	path := c.query.Get("path")
	if !strings.HasPrefix(path, "/") || strings.ContainsRune(path, 0) {
		return invalidArgument("path %q: give an absolute path", path)
	}

	_, err := os.Lstat(path)
	isMissing := errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) || errors.Is(err, syscall.ENAMETOOLONG)
	if err != nil && !isMissing {
		return err
	}
	return c.writeJSON(http.StatusOK, shoalapi.HostPath{Exists: !isMissing})
}
