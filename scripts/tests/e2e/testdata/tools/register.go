package main

import (
	"io"
	"net"
	"os"
)

// register stores each 8 bytes that it gets at the beginning of a file, and returns them when they are durable.
func register(path string) error {
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", ":7000")
	if err != nil {
		return err
	}
	for {
		conn, err := listener.Accept()
		if err != nil {
			return err
		}
		go serveRegister(conn, file)
	}
}

// serveRegister ends the connection at any error, which the client notices.
func serveRegister(conn net.Conn, file *os.File) {
	defer conn.Close()
	value := make([]byte, 8)
	for {
		if _, err := io.ReadFull(conn, value); err != nil {
			return
		}
		if _, err := file.WriteAt(value, 0); err != nil || file.Sync() != nil {
			return
		}
		if _, err := conn.Write(value); err != nil {
			return
		}
	}
}
