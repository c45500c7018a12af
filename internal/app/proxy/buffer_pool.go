package proxy

import "sync"

// bufferSize is that of every pooled buffer: large enough that system calls do
// not count (a 512 MiB study is 4,096 of them), small enough to hold one for
// each of Orthanc's 50 HTTP threads.
const bufferSize = 128 << 10

// bufferPool lends the buffers with which responses are copied.
type bufferPool struct{ pool sync.Pool }

func newBufferPool() *bufferPool {
	return &bufferPool{pool: sync.Pool{New: func() any { return new([bufferSize]byte) }}}
}

// Get returns a buffer.
func (b *bufferPool) Get() []byte { return b.pool.Get().(*[bufferSize]byte)[:] }

// Put takes it back.
func (b *bufferPool) Put(buf []byte) { b.pool.Put((*[bufferSize]byte)(buf[:bufferSize])) }
