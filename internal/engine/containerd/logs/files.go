package logs

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/engine/containerd/shimdata"
)

// filePath returns the path of log file i. File 0 is being written; higher numbers are older.
func (r *reader) filePath(i int) string {
	if i == 0 {
		return r.path
	}
	return fmt.Sprintf("%s.%d", r.path, i)
}

// maxRotationRetries limits the retries of an operation that races with rotations. A reader that cannot keep up loses
// lines, as it would to max-file.
const maxRotationRetries = 1000

// fileRef identifies a log file and the number it had when it was listed.
type fileRef struct {
	id     shimdata.Identity
	number int
}

// listFiles returns a consistent list of the log's files, newest first.
//
// A rotation renames each file to the next higher number, oldest first, and then creates file 0. An upward scan
// therefore sees every file, some twice. The order is uncertain only if a new file 0 appeared, and then the scan is
// repeated.
func (r *reader) listFiles() ([]fileRef, error) {
	for range maxRotationRetries {
		var (
			files  []fileRef
			before shimdata.Identity
		)
		for i, absent := 0, 0; absent < maxGap; i++ {
			id, err := r.identity(i)
			if err != nil {
				return nil, err
			}

			if i == 0 {
				before = id
			}

			if id == "" {
				absent++
				continue
			}

			absent = 0
			if indexOfFile(files, id) < 0 {
				files = append(files, fileRef{id, i})
			}
		}

		after, err := r.identity(0)
		if err != nil || after == before {
			return files, err
		}
	}

	return nil, fmt.Errorf("%s: its files are renamed faster than they can be listed", r.path)
}

// OpenFiles opens the files of the log at path, newest first, even while it is rotated. The name of a compressed file
// ends in [shimdata.CompressedSuffix]. The caller must close them, also after an error.
func OpenFiles(path string) ([]*os.File, error) {
	r := &reader{path: path}
	refs, err := r.listFiles()
	if err != nil {
		return nil, err
	}

	var files []*os.File
	for _, ref := range refs {
		f, err := r.openFile(ref)
		if err != nil {
			return files, err
		}

		if f != nil {
			files = append(files, f.File)
		}
	}

	return files, nil
}

func indexOfFile(files []fileRef, id shimdata.Identity) int {
	return slices.IndexFunc(files, func(f fileRef) bool { return f.id == id })
}

// maxGap is the number of consecutive missing files that ends a scan. A rotation leaves one gap at a time, which
// stays if the shim is killed halfway.
const maxGap = 4

// identity returns the identity of file i, or "" if it does not exist.
func (r *reader) identity(i int) (shimdata.Identity, error) {
	f, err := openLog(r.filePath(i))
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	return f.id, f.Close()
}

// openFile opens a listed file, following it through rotations. It returns nil if rotation has deleted the file.
func (r *reader) openFile(ref fileRef) (*logFile, error) {
	for range maxRotationRetries {
		f, err := openLog(r.filePath(ref.number))
		if err == nil && f.id == ref.id {
			return f, nil
		}

		if err == nil {
			err = f.Close()
		}

		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}

		files, err := r.listFiles()
		if err != nil {
			return nil, err
		}

		i := indexOfFile(files, ref.id)
		if i < 0 {
			return nil, nil
		}

		ref = files[i]
	}

	return nil, fmt.Errorf("%s: its files are renamed faster than they can be opened", r.path)
}

// openNext moves to the next newer file and reports whether there is one. If no file is open, or rotation has deleted
// it, it moves to the oldest.
func (r *reader) openNext() (ok bool, err error) {
	for range maxRotationRetries {
		files, err := r.filesToRead()
		if err != nil {
			return false, err
		}

		current := len(files)
		if r.file != nil {
			if i := indexOfFile(files, r.file.id); i >= 0 {
				current = i
			}
		}

		if current == 0 {
			return false, nil
		}

		f, err := r.openFile(files[current-1])
		if err != nil {
			return false, err
		}

		if f != nil {
			r.setFile(f)
			return true, nil
		}
	}

	return false, nil
}

// logFile is an open log file, compressed or not.
type logFile struct {
	*os.File
	id         shimdata.Identity
	text       io.Reader // uncompressed content
	compressed bool      // a compressed file never grows
}

// openLog opens path or, if that does not exist, its compressed form.
func openLog(path string) (*logFile, error) {
	f, err := os.Open(path)
	if err == nil {
		id, err := shimdata.IdentityOf(f)
		if err != nil {
			return nil, errors.Join(err, f.Close())
		}

		return &logFile{File: f, id: id, text: f}, nil
	}

	if !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	f, err = os.Open(path + shimdata.CompressedSuffix)
	if err != nil {
		return nil, err
	}

	z, err := gzip.NewReader(f)
	if err != nil { // corrupted by a power failure; treat it as empty
		id, err := shimdata.IdentityOf(f)
		if err != nil {
			return nil, errors.Join(err, f.Close())
		}

		return &logFile{
			File:       f,
			id:         id,
			text:       strings.NewReader(""),
			compressed: true,
		}, nil
	}

	return &logFile{
		File:       f,
		id:         shimdata.Identity(z.Comment),
		text:       z,
		compressed: true,
	}, nil
}

// countEntries returns the number of entries in the first limit bytes of the file's text.
func (f *logFile) countEntries(limit int64) (n int, err error) {
	text := io.LimitReader(f.text, limit)
	buf := make([]byte, 64<<10)
	for {
		k, err := text.Read(buf)
		n += bytes.Count(buf[:k], []byte{'\n'})
		if errors.Is(err, io.EOF) || err != nil && f.compressed {
			return n, nil
		}
		if err != nil {
			return n, err
		}
	}
}

// rewind seeks to the start of the file.
func (f *logFile) rewind() error {
	if _, err := f.Seek(0, io.SeekStart); err != nil || !f.compressed {
		return err
	}

	z, err := gzip.NewReader(f)
	if err != nil { // as in openLog
		f.text = strings.NewReader("")
		return nil
	}

	f.text = z
	return nil
}
