package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"
)

// maxCopiedProgram bounds what a copy costs each shim. A static crun has 2 to 4 MB.
const maxCopiedProgram = 4 << 20

// sealedProgram keeps an immutable copy of a program in memory, until the program changes. It is safe for concurrent
// use.
type sealedProgram struct {
	mu     sync.Mutex
	source os.FileInfo
	copied *os.File
}

// open returns a copy of the program at path. Children can execute it by its name until the caller closes it.
func (s *sealedProgram) open(path string) (*os.File, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	if s.copied == nil || !os.SameFile(info, s.source) || !info.ModTime().Equal(s.source.ModTime()) {
		copied, err := sealProgram(path)
		if err != nil {
			return nil, err
		}

		s.copied.Close() // harmless if nil
		s.source, s.copied = info, copied
	}

	fd, err := unix.FcntlInt(s.copied.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	return fileInProc(fd), nil
}

// fileInProc returns a descriptor as a file whose name other processes can open.
func fileInProc(fd int) *os.File {
	return os.NewFile(uintptr(fd), fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), fd))
}

// sealProgram returns an immutable copy of a program in memory.
func sealProgram(path string) (*os.File, error) {
	program, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer program.Close()

	info, err := program.Stat()
	if err != nil {
		return nil, err
	}

	var magic [4]byte
	_, _ = program.ReadAt(magic[:], 0)
	if string(magic[:]) != "\x7fELF" || info.Size() > maxCopiedProgram { // a script is opened again by its interpreter
		return nil, errors.ErrUnsupported
	}

	fd, err := unix.MemfdCreate(filepath.Base(path), unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING)
	if err != nil {
		return nil, err
	}

	const seals = unix.F_SEAL_SEAL | unix.F_SEAL_SHRINK | unix.F_SEAL_GROW | unix.F_SEAL_WRITE
	sealed := fileInProc(fd)
	copied, _ := unix.Sendfile(fd, int(program.Fd()), nil, int(info.Size()))
	_, err = unix.FcntlInt(uintptr(fd), unix.F_ADD_SEALS, seals)
	if err != nil || int64(copied) != info.Size() || unix.Access(sealed.Name(), unix.X_OK) != nil { // vm.memfd_noexec
		sealed.Close()
		return nil, errors.ErrUnsupported
	}

	return sealed, nil
}
