package console

import (
	"archive/tar"
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"maps"
	"mime"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/api/console/view"
	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/filelist"
)

// fileRequest is a request about a path in one version of a volume.
type fileRequest struct {
	view.VolumeFiles
	api  engineClient
	path string
}

func (s *Server) newFileRequest(r *http.Request) (*fileRequest, error) {
	swarm, err := s.cfg.Observe()
	if err != nil {
		return nil, err
	}

	query := r.URL.Query()
	name, err := url.PathUnescape(cmp.Or(query.Get("path"), "."))
	if err != nil || !filelist.IsValidPath(name) {
		return nil, invalidArgument("invalid path %q: it must be relative to the volume's top", query.Get("path"))
	}

	files, err := s.newReader(r.Context(), swarm).FindVolumeFiles(r.PathValue("volume"), query.Get("version"))
	return &fileRequest{files, s.engine(), name}, err
}

// send passes the request to the node that has the files, once the leader has checked and recorded it.
func (f *fileRequest) send(
	ctx context.Context, route shoalapi.Pattern, params url.Values, body io.Reader,
) (io.ReadCloser, error) {
	query := url.Values{
		"volume":     {f.VolumeOnNode},
		"checkpoint": {f.Checkpoint},
		"bare":       {strconv.FormatBool(f.IsBare)},
		"path":       {f.path},
	}
	maps.Copy(query, params)

	address := route.For(cmp.Or(f.Listing.Stack, shoalapi.NoStack)) + "?" + query.Encode()
	return f.api.open(ctx, http.MethodPost, address, body, http.Header{shoalapi.HeaderNode: {f.NodeID}})
}

// serveFileListing describes a file, or a page of a folder's content.
func (s *Server) serveFileListing(w http.ResponseWriter, r *http.Request) error {
	f, err := s.newFileRequest(r)
	if err != nil {
		return err
	}

	// The page can still lead to the other versions if this one's node is down.
	listing := f.Listing
	params := url.Values{"filter": r.URL.Query()["filter"], "offset": r.URL.Query()["offset"]}
	page, err := f.fetchPage(r.Context(), params)
	switch {
	case err != nil && toWireError(err).Status == http.StatusForbidden:
		return err
	case err != nil:
		listing.Error = toWireError(err)
	default:
		listing.File, listing.Total, listing.PageSize = new(newFileRow(page.Entry)), page.Total, filelist.PageSize
		listing.Offset, _ = strconv.Atoi(r.URL.Query().Get("offset")) // it may be absent
	}

	for at := f.path; at != "."; at = path.Dir(at) {
		listing.Trail = append(listing.Trail, newFileRow(filelist.Entry{Path: at}))
	}
	slices.Reverse(listing.Trail)

	for _, e := range page.Children {
		listing.Children = append(listing.Children, newFileRow(e))
	}
	return writeJSON(w, r, listing)
}

func (f *fileRequest) fetchPage(ctx context.Context, params url.Values) (page filelist.Page, _ error) {
	body, err := f.send(ctx, shoalapi.PathFolderList, params, http.NoBody)
	if err != nil {
		return page, err
	}
	defer body.Close()

	err = filelist.Decode(body, &page)
	return page, err
}

func newFileRow(e filelist.Entry) wire.FileRow {
	row := wire.FileRow{
		Name:  spellFileName(path.Base(e.Path)),
		Path:  (&url.URL{Path: e.Path}).EscapedPath(),
		Kind:  "file",
		Size:  e.Size,
		Mode:  e.Mode.String()[1:],
		Owner: fmt.Sprintf("%d:%d", e.UID, e.GID),
		Time:  time.Unix(e.Time, 0).UTC(),
	}
	if row.Time.Year() < 0 || row.Time.Year() > 9999 { // JSON has no such years, and a container can set any
		row.Time = time.Time{}
	}

	switch target, isLink := e.Content.Target(); {
	case isLink:
		row.Kind, row.Target = "link", spellFileName(target)
	case e.Content == filelist.Folder:
		row.Kind = "folder"
	case e.Content == filelist.Special:
		row.Kind = "special"
	case e.Content.IsFile():
		row.Hash = hex.EncodeToString([]byte(e.Content[1:]))
	}
	return row
}

// spellFileName returns a name for display. It quotes one with bytes that are invisible or that reorder the text.
func spellFileName(name string) string {
	if !utf8.ValidString(name) || strings.ContainsFunc(name, func(r rune) bool { return !strconv.IsGraphic(r) }) {
		return strconv.Quote(name)
	}
	return name
}

// serveDownload sends a file as it is, and anything else as a tar archive.
func (s *Server) serveDownload(w http.ResponseWriter, r *http.Request) error {
	f, err := s.newFileRequest(r)
	if err != nil {
		return err
	}

	page, err := f.fetchPage(r.Context(), url.Values{"offset": {strconv.Itoa(filelist.MaxEntries)}})
	if err != nil {
		return err
	}

	body, err := f.send(r.Context(), shoalapi.PathFolderRead, nil, http.NoBody)
	if err != nil {
		return err
	}
	defer body.Close()

	name := f.Listing.Volume
	if f.path != "." {
		name = strings.Trim(spellFileName(path.Base(f.path)), `"`)
	}

	var content io.Reader = body
	if newFileRow(page.Entry).Kind == "file" {
		archive := tar.NewReader(body)
		header, err := archive.Next()
		if err != nil || header.Typeflag != tar.TypeReg {
			return errdefs.ErrConflict.WithMessage(fmt.Sprintf("%q is no longer a file: reload the page", f.path))
		}

		content = archive
		w.Header().Set("Content-Length", strconv.FormatInt(header.Size, 10))
	} else {
		name += ".tar"
	}

	// A container chooses the content, so no browser may render it with the console's session.
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": name}))
	w.Header().Set("Content-Security-Policy", "default-src 'none'; sandbox")
	if _, err := io.Copy(w, content); err != nil {
		panic(http.ErrAbortHandler) // or else the part would pass for the whole
	}
	return nil
}

// serveUpload saves the request's body as a file in the live volume.
func (s *Server) serveUpload(w http.ResponseWriter, r *http.Request) error {
	f, err := s.newFileRequest(r)
	if err != nil {
		return err
	}
	if r.URL.Query().Get("version") != "" {
		return invalidArgument("checkpoints and set-aside data are read-only: change the live volume")
	}

	params := url.Values{"replaces": r.URL.Query()["replaces"]}
	body, err := f.send(r.Context(), shoalapi.PathFolderWrite, params, r.Body)
	if err != nil {
		return err
	}
	defer body.Close()

	return writeJSON(w, r, wire.Outcome{Message: "Saved " + spellFileName(path.Base(f.path))})
}

// removeSetAside deletes data that a restore, a failover or a move has set aside.
func removeSetAside(ctx context.Context, c *call) (string, error) {
	files, err := c.server.newReader(ctx, c.base).FindVolumeFiles(c.target.id, c.input.Version)
	if err != nil {
		return "", err
	}
	if files.VolumeOnNode == c.target.name {
		return "", invalidArgument("%q is no set-aside data of volume %s", c.input.Version, c.target.name)
	}

	use := url.Values{"action": {"remove"}, "node": {files.NodeID}, "volume": {files.VolumeOnNode}}
	address := shoalapi.PathFolderUse.For(cmp.Or(files.Listing.Stack, shoalapi.NoStack)) + "?" + use.Encode()
	if err := Announce(ctx, c.api.handler, address); err != nil {
		return "", err
	}

	header := http.Header{shoalapi.HeaderNode: {files.NodeID}}
	body, err := c.api.open(ctx, http.MethodDelete, "/volumes/"+url.PathEscape(files.VolumeOnNode), nil, header)
	if err != nil {
		return "", err
	}
	return "Removed " + files.VolumeOnNode, body.Close()
}
