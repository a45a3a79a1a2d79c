package folder

import (
	"archive/tar"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/filelist"
)

const (
	// partSuffix marks an uploaded file that may be incomplete, also after a power cut.
	partSuffix = ".part"
	// copyBufferSize is in bytes.
	copyBufferSize = 1 << 20

	// keepTime is how long unused uploads and the trash stay. Beyond maxTrashSize bytes, the oldest trash goes sooner.
	keepTime     = 14 * 24 * time.Hour
	maxTrashSize = 500 << 20
)

// findStored returns the path of a file's content among the uploads or in the trash, or "".
func (f *Folder) findStored(e filelist.Entry) string {
	if !e.Content.IsFile() {
		return ""
	}

	key := e.Key()
	for _, at := range []string{f.own(incomingName, key), f.own(trashName, key)} {
		if info, err := f.volume.Lstat(at); err == nil && info.Mode().IsRegular() && info.Size() == e.Size {
			return at
		}
	}
	return ""
}

// countReceived returns an element of [filelist.State.Received].
func (f *Folder) countReceived(e filelist.Entry) int64 {
	if !e.Content.IsFile() || f.findStored(e) != "" {
		return -1
	}
	if info, err := f.volume.Lstat(f.own(incomingName, e.Key()+partSuffix)); err == nil && info.Size() <= e.Size {
		return info.Size()
	}
	return 0
}

// Receive stores the files of a tar archive for a later delivery or push; see [filelist.RecordSum]. What has arrived
// stays if the archive breaks off, also a part of a file.
func (f *Folder) Receive(ctx context.Context, archive io.Reader) error {
	if err := f.volume.MkdirAll(f.own(incomingName), 0o700); err != nil {
		return err
	}

	incoming, err := f.volume.OpenRoot(f.own(incomingName))
	if err != nil {
		return err
	}
	defer incoming.Close()

	var complete []string
	files, buffer := tar.NewReader(archive), make([]byte, copyBufferSize)
	for err == nil {
		var key string
		key, err = receiveFile(ctx, incoming, files, buffer)
		if err == nil {
			complete = append(complete, key)
		}
		if len(complete) > filelist.MaxEntries {
			err = fmt.Errorf("%w: more than %d files", ErrInvalid, filelist.MaxEntries)
		}
	}

	if err := durable.SyncTree(f.volume.Name()); err != nil {
		return err
	}
	for _, key := range complete {
		if err := incoming.Rename(key+partSuffix, key); err != nil {
			return err
		}
	}

	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// receiveFile writes the archive's next file, and returns its key once its content is whole.
func receiveFile(ctx context.Context, incoming *os.Root, files *tar.Reader, buffer []byte) (key string, err error) {
	header, err := files.Next()
	if err != nil {
		return "", err
	}

	sum, _ := hex.DecodeString(header.PAXRecords[filelist.RecordSum]) // no content has an invalid one
	offset, _ := strconv.ParseUint(header.PAXRecords[filelist.RecordOffset], 10, 63)
	e := filelist.Entry{Path: header.Name, Content: filelist.File(sum)}
	part := e.Key() + partSuffix

	var file *os.File
	if offset == 0 {
		_ = incoming.Remove(part) // left by an earlier attempt
		file, err = incoming.OpenFile(part, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	} else {
		file, err = openRegular(incoming, part, os.O_RDWR)
	}
	if err != nil {
		return "", err
	}
	defer file.Close()

	hash := sha256.New()
	if _, err := io.CopyBuffer(hash, io.LimitReader(file, int64(offset)), buffer); err != nil {
		return "", err
	}
	if _, err := io.CopyBuffer(io.MultiWriter(eagerWriter{file}, hash), files, buffer); err != nil {
		return "", errors.Join(err, context.Cause(ctx))
	}

	if filelist.File(hash.Sum(nil)) != e.Content {
		_ = incoming.Remove(part) // or else it expires
		return "", fmt.Errorf("%w: %s has changed while it was sent: repeat the command", ErrInvalid, e.Path)
	}
	return e.Key(), nil
}

// eagerWriter has the disk take a large file while more of it arrives, so that little is left for the final sync.
type eagerWriter struct{ file *os.File }

func (w eagerWriter) Write(data []byte) (int, error) {
	const interval = 16 << 20

	n, err := w.file.Write(data)
	if end, _ := w.file.Seek(0, io.SeekCurrent); end/interval != (end-int64(n))/interval {
		_ = unix.SyncFileRange(int(w.file.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE) // only a hint
	}
	return n, err
}

// Send writes the entries at these paths as a tar archive, and leaves out those that are gone. With isOfSetAside it
// writes the latest versions that were set aside.
func (f *Folder) Send(ctx context.Context, w io.Writer, paths []string, isOfSetAside bool) error {
	tops, archive := f.listTops(isOfSetAside), tar.NewWriter(w)
	for _, name := range paths {
		if err := errors.Join(f.checkPath(name), context.Cause(ctx)); err != nil {
			return err
		}

		for _, top := range slices.Backward(tops) {
			if info, err := f.volume.Lstat(path.Join(top, name)); err == nil {
				if err := f.sendEntry(archive, name, path.Join(top, name), info); err != nil {
					return fmt.Errorf("%s: %w", name, err)
				}
				break
			}
		}
	}
	return archive.Close()
}

func (f *Folder) sendEntry(archive *tar.Writer, name, at string, info fs.FileInfo) error {
	e, err := describe(f.volume, at, info)
	if err != nil {
		return err
	}

	header := &tar.Header{
		Name:    name,
		Mode:    int64(e.Mode),
		Uid:     e.UID,
		Gid:     e.GID,
		ModTime: info.ModTime(),
	}
	switch target, isLink := e.Content.Target(); {
	case isLink:
		header.Typeflag, header.Linkname = tar.TypeSymlink, target
		return archive.WriteHeader(header)
	case info.IsDir():
		header.Typeflag = tar.TypeDir
		return archive.WriteHeader(header)
	}

	file, err := openRegular(f.volume, at, os.O_RDONLY)
	if err != nil {
		return err
	}
	defer file.Close()

	header.Typeflag, header.Size = tar.TypeReg, e.Size
	if err := archive.WriteHeader(header); err != nil {
		return err
	}

	_, err = io.CopyN(archive, file, e.Size)
	return err
}

// pruneStored deletes old uploads and old trash. What has come since began stays, for the rollback of that delivery.
func (f *Folder) pruneStored(began time.Time) {
	type stored struct {
		at   string
		size int64
		came time.Time
	}

	for _, dir := range []string{f.own(incomingName), f.own(trashName)} {
		var all []stored
		names, _ := readNames(f.volume, dir) // it may be missing
		for _, name := range names {
			if info, err := f.volume.Lstat(path.Join(dir, name)); err == nil {
				came := time.Unix(info.Sys().(*syscall.Stat_t).Ctim.Unix())
				all = append(all, stored{path.Join(dir, name), info.Size(), came})
			}
		}

		slices.SortFunc(all, func(a, b stored) int { return b.came.Compare(a.came) })
		var total int64
		for _, s := range all {
			const clockSlack = time.Second // the file system's clock is coarser
			total += s.size
			isTooMuch := dir == f.own(trashName) && total > maxTrashSize && s.came.Before(began.Add(-clockSlack))
			if isTooMuch || began.Sub(s.came) > keepTime {
				_ = f.volume.RemoveAll(s.at) // the next delivery tries again
			}
		}

		if f.isBare {
			_ = f.volume.Remove(dir) // unless it has files
		}
	}
}
