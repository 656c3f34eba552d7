package raftqtest

import (
	"os/exec"
	"syscall"
)

// killWithThread kills the process when the thread that starts it exits. A test that times out runs no cleanup.
func killWithThread(command *exec.Cmd) {
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}
