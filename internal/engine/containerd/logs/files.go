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

// filePath is the log's i-th file: 0 is the one that is written, higher numbers are older.
func (r *reader) filePath(i int) string {
	if i == 0 {
		return r.path
	}
	return fmt.Sprintf("%s.%d", r.path, i)
}

// maxRotationRetries is how often the reader looks again when the files were renamed while it looked; a writer that is quicker
// than that loses it lines, as it loses them to the limit on the number of files.
const maxRotationRetries = 1000

// fileRef is a file of a log and the number it had when it was seen.
type fileRef struct {
	id     shimdata.Identity
	number int
}

// listFiles are the files that the log had at one moment, the newest first.
//
// A rotation renames from the oldest file on, each to the next higher number, and makes a new one last: a look from the
// lowest number on meets all that were there when it began, some twice. Only if new ones came meanwhile their order is
// not sure.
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

func indexOfFile(files []fileRef, id shimdata.Identity) int {
	return slices.IndexFunc(files, func(f fileRef) bool { return f.id == id })
}

// maxGap is how many numbers in a row have no file, so that there is none after them: a rotation leaves one number free at
// a time, and one for good if its writer is killed in the middle.
const maxGap = 4

// identity is the i-th file's, "" if there is none.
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

// openFile opens a file of the log; it is nil if the limit on the number of files has taken it.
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

// openNext opens the file after the open one, the oldest if none is open or the limit on the number of files has taken it;
// ok is false if there is none.
func (r *reader) openNext() (ok bool, err error) {
	for range maxRotationRetries {
		files, err := r.listFiles()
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

// logFile is an open file of a log, compressed or not.
type logFile struct {
	*os.File
	id         shimdata.Identity
	text       io.Reader
	compressed bool // compressed: nothing is added any more
}

// openLog opens a file of a log in the form in which it is there.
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

	f, err = os.Open(path + shimdata.Compressed)
	if err != nil {
		return nil, err
	}

	z, err := gzip.NewReader(f)
	if err != nil { // the machine went down before it was on the disk: nothing is in it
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

// countEntries counts those up to the file's present end.
func (f *logFile) countEntries() (n int, err error) {
	buf := make([]byte, 64<<10)
	for {
		k, err := f.text.Read(buf)
		n += bytes.Count(buf[:k], []byte{'\n'})
		if errors.Is(err, io.EOF) || err != nil && f.compressed {
			return n, nil
		}
		if err != nil {
			return n, err
		}
	}
}

// rewind goes back to the file's beginning.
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
