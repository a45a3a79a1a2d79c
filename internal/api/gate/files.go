package gate

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// This file opens cp, top and kill to those who could do the same with a shell in the task.

// actAsShell passes a request on after recording it as a shell.
func actAsShell(r *request) error {
	found, err := r.enterContainer()
	if err != nil {
		return err
	}

	// The client forwards each signal to its one-off command, whose start is recorded already.
	isForwardedSignal := r.Method == http.MethodPost && (found.isDebug || found.task.IsOneOff())
	if !isForwardedSignal {
		if err := r.audit(found, shoalapi.PathTaskShell); err != nil {
			return err
		}
	}
	return r.pass()
}

// lookInside passes on a request for metadata.
func lookInside(r *request) error {
	if _, err := r.enterContainer(); err != nil {
		return err
	}
	return r.pass()
}

// writeFiles passes an archive on without what only the host's root may create, because the daemon unpacks it.
func writeFiles(r *request) error {
	// Replacing a folder with a file would detach the mounts below that folder.
	query := r.URL.Query()
	query.Set("noOverwriteDirNonDir", "true")
	r.URL.RawQuery = query.Encode()

	sent := r.Body
	filtered, w := io.Pipe()

	var copier sync.WaitGroup
	copier.Go(func() { w.CloseWithError(copyPlainFiles(w, sent)) })
	defer copier.Wait()
	defer sent.Close()
	defer filtered.Close()

	r.Body, r.ContentLength = filtered, -1
	r.Header.Del("Content-Length")
	return actAsShell(r)
}

// copyPlainFiles copies a tar archive of files, folders and links. It drops extended attributes and set-ID bits.
func copyPlainFiles(to io.Writer, from io.Reader) error {
	const permissionsAndSticky = 0o1777

	in, out := tar.NewReader(from), tar.NewWriter(to)
	for {
		h, err := in.Next()
		switch {
		case errors.Is(err, io.EOF):
			return out.Close()
		case err != nil:
			return fmt.Errorf("an operator must send an uncompressed tar archive: %w", err)
		case h.Typeflag == tar.TypeXGlobalHeader:
			continue
		case !slices.Contains([]byte{tar.TypeReg, tar.TypeDir, tar.TypeSymlink, tar.TypeLink}, h.Typeflag):
			return fmt.Errorf("copying the special file %q requires the admin role", h.Name)
		}

		err = out.WriteHeader(&tar.Header{
			Typeflag: h.Typeflag,
			Name:     "./" + h.Name, // the node must not take the first name for the signature of a compression
			Linkname: h.Linkname,
			Size:     h.Size,
			Mode:     h.Mode & permissionsAndSticky,
			Uid:      h.Uid,
			Gid:      h.Gid,
			ModTime:  h.ModTime,
			Format:   tar.FormatGNU,
		})
		if err != nil {
			return err
		}
		if _, err := io.Copy(out, in); err != nil {
			return err
		}
	}
}
