package link

import (
	"context"
	"io"
	"sync"
)

// interruptibleBody is a request's body whose Read fails when the link closes. net/http reports a broken connection
// only after that Read has returned, and the sender of an open body may be waiting for the response.
type interruptibleBody struct {
	link   context.Context
	source io.ReadCloser

	once   sync.Once
	reader *io.PipeReader
	writer *io.PipeWriter
}

func newInterruptibleBody(link context.Context, source io.ReadCloser) *interruptibleBody {
	reader, writer := io.Pipe()
	return &interruptibleBody{
		link:   link,
		source: source,
		reader: reader,
		writer: writer,
	}
}

func (b *interruptibleBody) Read(p []byte) (int, error) {
	b.once.Do(func() { go b.copySource() })
	return b.reader.Read(p)
}

// Close leaves a source that is being read to copySource, since its Close may wait for that Read.
func (b *interruptibleBody) Close() (err error) {
	b.once.Do(func() { err = b.source.Close() })
	b.reader.Close()
	return err
}

// copySource ends with the source, or with its next Read after the link or the body has closed.
func (b *interruptibleBody) copySource() {
	stop := context.AfterFunc(b.link, func() { b.writer.CloseWithError(context.Cause(b.link)) })
	defer stop()

	_, err := io.Copy(b.writer, b.source)
	b.writer.CloseWithError(err)
	_ = b.source.Close() // the reader has the error that matters
}
