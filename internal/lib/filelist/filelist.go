// Package filelist describes the files of a project's folder, and decides what a deploy may do to the copy on a node,
// to which containers write too.
//
// As in Git, three versions of each file are compared: the one to deliver ([Delivery]), the one that was delivered last
// ([Base]), and the one on the node ([Present]). The client compares them before it submits a revision, and the node
// again before it starts a task. Both call [Change.Judge]. See docs/internals/design/project-files.md.
package filelist

import (
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"strings"

	"github.com/fxamacker/cbor/v2"
)

const (
	// MaxEntries limits the files and folders of one list.
	MaxEntries = 1_000_000
	// maxEncodedSize limits a list before its compression, in bytes.
	maxEncodedSize = 256 << 20
	// sumSize is how many bytes of a file's SHA-256 identify it.
	sumSize = 16
)

// Content identifies what a path holds: nothing, a folder, a link with its target, or a file with its hash.
type Content string

// The values of [Content] that are no file and no link.
const (
	Absent Content = ""
	Folder Content = "d"
	// Other differs from all that a delivery can have. It stands for a socket, a pipe or a device, and for a file
	// that nobody has hashed.
	Other Content = "?"
	// Special tells a socket, a pipe or a device from such a file, in a [Page].
	Special Content = "s"
)

// File returns the content of a file with this SHA-256.
func File(sum []byte) Content { return "f" + Content(sum[:min(sumSize, len(sum))]) }

// Link returns the content of a symbolic link.
func Link(target string) Content { return "l" + Content(target) }

// IsFile reports whether c is that of a regular file.
func (c Content) IsFile() bool { return strings.HasPrefix(string(c), "f") }

// Target returns where a link points, and whether c is one.
func (c Content) Target() (target string, isLink bool) { return strings.CutPrefix(string(c), "l") }

// Owner is a numeric user and group.
type Owner struct{ UID, GID int }

// Entry is a file, a folder or a link.
type Entry struct {
	// Path has slashes. The top of a list is ".", which may also be a file.
	Path    string      `cbor:"1,keyasint,omitempty"`
	Content Content     `cbor:"2,keyasint,omitempty"`
	Size    int64       `cbor:"3,keyasint,omitempty"`
	Mode    fs.FileMode `cbor:"4,keyasint,omitempty"` // only the permissions
	// In a delivery, the owner 0:0 stands for whoever owns the folder on the node.
	UID int `cbor:"5,keyasint,omitempty"`
	GID int `cbor:"6,keyasint,omitempty"`
	// IsTracked means that Git has the file, so that its deletion loses nothing.
	IsTracked bool `cbor:"7,keyasint,omitempty"`
	// Time is the modification time that a new file gets, in Unix seconds. 0 means the time of its arrival.
	Time int64 `cbor:"8,keyasint,omitempty"`
}

// HasSameAccess reports whether two entries have one mode and one owner.
func (e Entry) HasSameAccess(other Entry) bool {
	return e.Mode == other.Mode && e.UID == other.UID && e.GID == other.GID
}

// Key returns the name under which a node keeps the entry's content outside the folder.
func (e Entry) Key() string {
	sum := sha256.Sum256([]byte(e.Path + "\x00" + string(e.Content)))
	return hex.EncodeToString(sum[:sumSize])
}

// IsValidPath reports whether a path is clean and stays within its folder. Unlike [fs.ValidPath], it accepts names that
// are not UTF-8.
func IsValidPath(name string) bool {
	leaves := name == ".." || strings.HasPrefix(name, "../") || path.IsAbs(name)
	return name == path.Clean(name) && !leaves && !strings.ContainsRune(name, 0)
}

// Below returns a path as seen from dir, and whether it is dir or lies in it. Both must be clean.
func Below(dir, name string) (relative string, isWithin bool) {
	switch dir {
	case name:
		return ".", true
	case ".":
		return name, true
	}
	return strings.CutPrefix(name, strings.TrimSuffix(dir, "/")+"/")
}

// Set holds paths, each of which also stands for all below it.
type Set map[string]bool

// NewSet returns the set of some paths.
func NewSet(paths ...string) Set {
	set := make(Set, len(paths))
	for _, name := range paths {
		set[name] = true
	}
	return set
}

// Covers reports whether the set has a relative path, or a folder above it.
func (s Set) Covers(name string) bool {
	for ; len(s) > 0; name = path.Dir(name) {
		if s[name] || name == "." || name == "/" {
			return s[name]
		}
	}
	return false
}

// Names and hashes are arbitrary bytes, which CBOR's text strings cannot hold.
var (
	encoding, _ = cbor.EncOptions{String: cbor.StringToByteString}.EncMode()
	decoding, _ = cbor.DecOptions{
		MaxArrayElements:    MaxEntries,
		MaxMapPairs:         MaxEntries,
		ByteStringToString:  cbor.ByteStringToStringAllowed,
		FieldNameByteString: cbor.FieldNameByteStringAllowed,
	}.DecMode()
)

// MediaType is that of the bodies which [Encode] writes.
const MediaType = "application/cbor+gzip"

// Encode writes a value of this package as compressed CBOR.
func Encode(w io.Writer, v any) error {
	zip, _ := gzip.NewWriterLevel(w, gzip.BestSpeed) // the level is valid
	if err := encoding.NewEncoder(zip).Encode(v); err != nil {
		return err
	}
	return zip.Close()
}

// Decode reads what [Encode] has written.
func Decode(r io.Reader, v any) error {
	zip, err := gzip.NewReader(r)
	if err != nil {
		return fmt.Errorf("invalid list of files: %w", err)
	}

	data, err := io.ReadAll(io.LimitReader(zip, maxEncodedSize))
	if err := errors.Join(err, decoding.Unmarshal(data, v)); err != nil {
		return fmt.Errorf("invalid list of files: %w", err)
	}
	return nil
}
