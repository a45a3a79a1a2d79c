package protocol

import (
	"errors"
	"io"
)

const (
	// tasksPerPart keeps a part below [MaxFrameBytes], since a record has at most a few MiB.
	tasksPerPart = 16
	// largeOverlayBytes is the size from which a network gets a part of its own.
	largeOverlayBytes = 16 << 10
)

// ErrFrameTooLarge means that a frame, or one of its parts, exceeds [MaxFrameBytes].
var ErrFrameTooLarge = errors.New("too large")

// Split returns the parts in which a node of level 5 gets f, so that no number of tasks and networks is too much for
// it. The last has all that is left.
func (f *Frame) Split() (parts []*Frame) {
	last := *f
	for len(last.Tasks) > tasksPerPart {
		parts = append(parts, &Frame{More: true, Tasks: last.Tasks[:tasksPerPart]})
		last.Tasks = last.Tasks[tasksPerPart:]
	}

	// These may each take much of a frame, and so may the edge.
	if (f.Edge != nil || f.EdgeChange != nil) && len(last.Tasks)+len(last.Files) > 0 {
		parts = append(parts, &Frame{More: true, Tasks: last.Tasks, Files: last.Files})
		last.Tasks, last.Files = nil, nil
	}

	last.Overlays = nil
	for _, overlay := range f.Overlays {
		if len(overlay) < largeOverlayBytes {
			last.Overlays = append(last.Overlays, overlay)
		} else {
			parts = append(parts, &Frame{More: true, Overlays: [][]byte{overlay}})
		}
	}

	return append(parts, &last)
}

// ReadFrame reads one frame, with all of its parts. At the end of the stream it returns io.EOF.
func ReadFrame(r io.Reader) (*Frame, error) {
	var earlier Frame
	for {
		f, err := readPart(r)
		switch {
		case err == io.EOF && earlier.More:
			return nil, io.ErrUnexpectedEOF
		case err != nil:
			return nil, err
		case !f.More && !earlier.More:
			return f, nil
		}

		f.Tasks = append(earlier.Tasks, f.Tasks...)
		f.Files = append(earlier.Files, f.Files...)
		f.Overlays = append(earlier.Overlays, f.Overlays...)
		if !f.More {
			return f, nil
		}

		earlier = *f
	}
}
