#include "textflag.h"

#define SYS_clone 56
#define SYS_exit  60
#define CLONE_VM  0x100

// func clone(calls *call) int
TEXT ·clone(SB), NOSPLIT|NOFRAME, $0-16
	MOVQ    calls+0(FP), R12
	MOVQ    $CLONE_VM, DI
	XORQ    SI, SI
	XORQ    DX, DX
	XORQ    R10, R10
	XORQ    R8, R8
	MOVQ    $SYS_clone, AX
	SYSCALL
	TESTQ   AX, AX
	JZ      child
	MOVQ    AX, ret+8(FP)
	RET

// The stack is the parent's: the child uses only registers.
child:
	MOVQ    0(R12), AX
	MOVQ    8(R12), DI
	MOVQ    16(R12), SI
	MOVQ    24(R12), DX
	ADDQ    $32, R12
	SYSCALL
	TESTQ   AX, AX
	JGE     child
	NEGQ    AX
	MOVQ    AX, DI

exit:
	MOVQ    $SYS_exit, AX
	SYSCALL
	JMP     exit
