//go:build !linux

package raftqtest

import "os/exec"

// killWithThread has no effect, because only Linux can tie a process to its parent.
func killWithThread(*exec.Cmd) {}
