package httpapi

import (
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
)

// pathStatHeader carries a file's metadata as base64-encoded JSON.
const pathStatHeader = "X-Docker-Container-Path-Stat"

func (a *api) archiveRoutes() []route {
	with := a.withContainers

	// withPath wraps a handler that needs a path in a container.
	withPath := func(h func(c *call, path string) error) handlerFunc {
		return with(func(c *call) error {
			if c.pathParam == "" {
				return invalidArgument("bad parameter: name cannot be empty")
			}

			path := c.query.Get("path")
			if path == "" {
				return invalidArgument("bad parameter: path cannot be empty")
			}

			return h(c, path)
		})
	}

	const archive = "/containers/{name*}/archive"
	return []route{
		head(archive, withPath(a.statArchive)),
		get(archive, withPath(a.getArchive)).noTimeout(),
		put(archive, withPath(a.putArchive)).onThisNode().upload(),
		get("/containers/{name*}/export", with(a.exportContainer)).noTimeout(),
		get("/containers/{name*}/changes", with(a.containerChanges)).noTimeout(),
	}
}

func (a *api) statArchive(c *call, path string) error {
	st, err := a.Containers.StatFile(c.Context(), c.pathParam, path)
	if err != nil {
		return err
	}
	return setPathStat(c.w.Header(), st)
}

func setPathStat(h http.Header, st container.PathStat) error {
	b, err := json.Marshal(st)
	if err != nil {
		return err
	}
	h.Set(pathStatHeader, base64.StdEncoding.EncodeToString(b))
	return nil
}

func (a *api) getArchive(c *call, path string) error {
	var gz *gzip.Writer
	err := a.Containers.ReadFiles(c.Context(), c.pathParam, path, func(st container.PathStat) (io.Writer, error) {
		if err := setPathStat(c.w.Header(), st); err != nil {
			return nil, err
		}

		c.w.Header().Set("Content-Type", mediaTypeTar)
		if !acceptsGzip(c.Header) {
			return c.w, nil
		}

		c.w.Header().Set("Content-Encoding", "gzip")
		gz = gzip.NewWriter(c.w)
		return gz, nil
	})
	if err != nil {
		c.w.Header().Del("Content-Encoding") // errors are not compressed
		return err
	}

	if gz != nil {
		return gz.Close()
	}

	return nil
}

// acceptsGzip reports whether the Accept-Encoding header allows gzip.
func acceptsGzip(h http.Header) bool {
	for e := range strings.SplitSeq(strings.Join(h.Values("Accept-Encoding"), ","), ",") {
		name, params, _ := strings.Cut(e, ";")
		name = strings.TrimSpace(name)
		if name != "gzip" {
			continue
		}

		q, hasWeight := strings.CutPrefix(strings.ReplaceAll(params, " ", ""), "q=")
		if weight, err := strconv.ParseFloat(q, 64); !hasWeight || (err == nil && weight > 0) {
			return true
		}
	}

	return false
}

func (a *api) putArchive(c *call, path string) error {
	return a.Containers.WriteFiles(c.Context(), c.pathParam, path, c.Body, engine.WriteOptions{
		OwnerUser: c.queryBool("copyUIDGID"),
		KeepKinds: c.queryBool("noOverwriteDirNonDir"),
	})
}

func (a *api) exportContainer(c *call) error {
	c.w.Header().Set("Content-Type", "application/octet-stream")
	return a.Containers.Export(c.Context(), c.pathParam, c.w)
}

func (a *api) containerChanges(c *call) error {
	changes, err := a.Containers.Changes(c.Context(), c.pathParam)
	if err != nil {
		return err
	}
	return c.writeJSONList(elements(changes))
}
