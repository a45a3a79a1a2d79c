package folder

import (
	"bufio"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/filelist"
)

// maxVersions limits the deliveries that the record remembers for one subpath. A stack keeps fewer revisions.
const maxVersions = 200

// record is a line of JSON, which each start of a task reads, and then the rest, which only a delivery needs.
type record struct {
	summary
	details
}

type summary struct {
	// Current has the image that was delivered last, by subpath. It lacks one whose delivery has not ended.
	Current map[string]string
	// HasCopies means that details.Copies is not empty.
	HasCopies bool `json:",omitempty"`
}

type details struct {
	Base filelist.Base
	// Versions has the images that were delivered, by subpath, the oldest first.
	Versions map[string][]string
	// Ignored has the latest [filelist.Delivery.Ignored], by subpath.
	Ignored map[string][]string
	// Pending has the outcome of each write that is under way, by path.
	Pending filelist.Base
	Copies  []takenCopy
}

// HasRecord reports whether the volume at dir, which is not bare, has had a delivery.
func HasRecord(dir string) bool {
	return slices.ContainsFunc([]string{recordName, earlierRecordName}, func(name string) bool {
		_, err := os.Lstat(filepath.Join(dir, name))
		return err == nil
	})
}

// readRecord returns the record. isEnough, if set, says after the summary that the details are not needed.
//
// A container can damage the record of a bare volume. Without one, each file on the node counts as a container's.
func (f *Folder) readRecord(ctx context.Context, isEnough func(summary) bool) (*record, error) {
	newRecord := func() *record {
		return &record{
			summary{Current: map[string]string{}},
			details{Base: filelist.Base{}, Versions: map[string][]string{}, Ignored: map[string][]string{}},
		}
	}

	r := newRecord()
	file, err := openRegular(f.volume, f.own(recordName), os.O_RDONLY)
	if errors.Is(err, fs.ErrNotExist) {
		f.readEarlierRecord(r)
		return r, f.settle(ctx, r)
	}
	if err != nil {
		return nil, err
	}
	defer file.Close()

	const maxSummarySize = 256 << 10
	lines := bufio.NewReaderSize(file, maxSummarySize)
	line, _ := lines.ReadSlice('\n') // a part of a line is no JSON
	if json.Unmarshal(line, &r.summary) != nil || r.Current == nil {
		return newRecord(), nil
	}
	if isEnough != nil && isEnough(r.summary) {
		return r, nil
	}

	if filelist.Decode(lines, &r.details) != nil || r.Base == nil || r.Versions == nil || r.Ignored == nil {
		return newRecord(), nil
	}
	maps.DeleteFunc(r.Base, func(name string, _ filelist.Known) bool { return f.checkPath(name) != nil })
	return r, f.settle(ctx, r)
}

// settle notes the writes that were done before a crash.
func (f *Folder) settle(ctx context.Context, r *record) error {
	prober := f.newProber(r.Base)
	for name, next := range r.Pending {
		if f.checkPath(name) != nil {
			continue
		}

		present, err := prober.probe(ctx, name)
		switch {
		case err != nil:
			return err
		case present.Content == next.Content:
			r.set(name, next)
		case present.Content != r.Base[name].Content && f.isMounted(name):
			// The crash has cut the overwriting short. As the base, the remains are no container's work.
			next.Content, next.Size = present.Content, present.Size
			r.set(name, next)
		}
	}

	r.Pending = nil
	return nil
}

func (r *record) set(name string, known filelist.Known) {
	if known.Content == filelist.Absent && len(known.Replaced)+len(known.Pushed) == 0 {
		delete(r.Base, name)
	} else {
		r.Base[name] = known
	}
}

// writeRecord replaces the record, once all that was written before is on the disk.
func (f *Folder) writeRecord(r *record) error {
	r.HasCopies = len(r.Copies) > 0
	err := f.stage(func(w io.Writer) error {
		if err := json.NewEncoder(w).Encode(r.summary); err != nil {
			return err
		}
		return filelist.Encode(w, r.details)
	})
	if err != nil {
		return err
	}

	dir := f.volume.Name()
	if err := durable.SyncTree(dir); err != nil {
		return err
	}
	return durable.Rename(filepath.Join(dir, f.own(stagedName)), filepath.Join(dir, f.own(recordName)))
}

// stage writes a temporary file, which the caller then renames.
func (f *Folder) stage(fill func(io.Writer) error) error {
	_ = f.volume.Remove(f.own(stagedName)) // left by a crash
	file, err := f.volume.OpenFile(f.own(stagedName), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}

	err = fill(file)
	return errors.Join(err, file.Close())
}

// earlierRecordName is the record of version 0.7.0, which volumes, checkpoints and backups may still have.
const earlierRecordName = "filled.json"

// readEarlierRecord fills in r from such a record, if the volume has one.
func (f *Folder) readEarlierRecord(r *record) {
	file, err := openRegular(f.volume, earlierRecordName, os.O_RDONLY)
	if err != nil || f.isBare {
		_ = file.Close() // it may be nil
		return
	}
	defer file.Close()

	// Its maps go by the path in the volume. Origins has the version from which a file has come that a fill has kept.
	var earlier struct {
		Version                          string
		Sums, Origins, Imported, Pending map[string]string
		EarlierOrigins                   map[string][]string
		Access                           map[string]filelist.Entry
	}
	const maxSize = 64 << 20
	if json.NewDecoder(io.LimitReader(file, maxSize)).Decode(&earlier) != nil || earlier.Sums == nil {
		return
	}

	maps.Copy(earlier.Sums, earlier.Origins)
	r.Pending = filelist.Base{}
	for at, sum := range earlier.Sums {
		name, isInFolder := filelist.Below(Subpath, at)
		known := filelist.Known{Entry: parseEarlierSum(sum)}
		if access, ok := earlier.Access[at]; ok {
			known.Mode, known.UID, known.GID = access.Mode, access.UID, access.GID
		}
		for _, origin := range earlier.EarlierOrigins[at] {
			known.Replaced = append(known.Replaced, parseEarlierSum(origin).Content)
		}

		_, isImported := earlier.Imported[at]
		known.IsTracked = !isImported
		if isInFolder && f.checkPath(name) == nil {
			r.set(name, known)
		}
	}

	for at, sum := range earlier.Pending {
		name, _ := filelist.Below(Subpath, at)
		r.Pending[name] = filelist.Known{Entry: parseEarlierSum(sum)}
	}
	if earlier.Version != "" {
		r.Current["."], r.Versions["."] = earlier.Version, []string{earlier.Version}
	}
}

// parseEarlierSum reads "", "folder", "link TARGET", or a file's executable bit and hash.
func parseEarlierSum(sum string) filelist.Entry {
	kind, rest, _ := strings.Cut(sum, " ")
	hash, _ := hex.DecodeString(rest)
	switch kind {
	case "":
		return filelist.Entry{}
	case "folder":
		return filelist.Entry{Content: filelist.Folder, Mode: 0o755}
	case "link":
		return filelist.Entry{Content: filelist.Link(rest), Mode: fs.ModePerm}
	case "100":
		return filelist.Entry{Content: filelist.File(hash), Mode: 0o755}
	}
	return filelist.Entry{Content: filelist.File(hash), Mode: 0o644}
}
