package ottla.spring;

import static java.lang.constant.ConstantDescs.CD_String;
import static java.lang.constant.ConstantDescs.CD_void;
import static java.lang.constant.ConstantDescs.INIT_NAME;

import java.lang.classfile.ClassBuilder;
import java.lang.classfile.ClassFile;
import java.lang.classfile.ClassModel;
import java.lang.classfile.CodeBuilder;
import java.lang.classfile.MethodModel;
import java.lang.classfile.TypeKind;
import java.lang.constant.ClassDesc;
import java.lang.constant.MethodTypeDesc;
import java.lang.reflect.Executable;
import java.lang.reflect.Method;
import java.util.Arrays;
import java.util.Optional;

/**
 * Generates a subclass of one of ottla's brokers with the name, the public constructors and the public methods of one
 * of Spring's brokers, so that code compiled against any release of that class links. It has none of Spring's code.
 */
final class StandIn {
    private static final ClassDesc UNSUPPORTED = describe(UnsupportedOperationException.class);

    private final Class<?> base;

    StandIn(Class<?> base) {
        this.base = base;
    }

    byte[] replacing(byte[] classFile) {
        ClassModel original = ClassFile.of().parse(classFile);
        ClassDesc name = original.thisClass().asSymbol();
        return ClassFile.of().build(name, type -> {
            type.withFlags(ClassFile.ACC_PUBLIC | ClassFile.ACC_SUPER).withSuperclass(describe(base));
            for (MethodModel method : original.methods()) {
                int kind = method.flags().flagsMask() & (ClassFile.ACC_PUBLIC | ClassFile.ACC_STATIC | ClassFile.ACC_BRIDGE);
                if (kind == ClassFile.ACC_PUBLIC) {
                    add(type, name, method.methodName().stringValue(), method.methodTypeSymbol());
                }
            }
        });
    }

    private void add(ClassBuilder type, ClassDesc owner, String name, MethodTypeDesc signature) {
        MethodTypeDesc inherited = counterpart(name, signature).orElse(null);
        if (inherited == null) {
            String member = owner.displayName() + (name.equals(INIT_NAME) ? "" : "." + name + "()");
            type.withMethodBody(name, signature, ClassFile.ACC_PUBLIC, code -> reject(code, member));
        } else if (name.equals(INIT_NAME) || !inherited.equals(signature)) {
            type.withMethodBody(name, signature, ClassFile.ACC_PUBLIC, code -> forward(code, name, signature, inherited));
        }
    }

    /** Returns the signature of the base class's constructor or method with the same name and parameters. */
    private Optional<MethodTypeDesc> counterpart(String name, MethodTypeDesc signature) {
        Executable[] members = name.equals(INIT_NAME) ? base.getConstructors() : base.getMethods();
        return Arrays.stream(members)
                .filter(member -> !(member instanceof Method) || member.getName().equals(name))
                .map(member -> MethodTypeDesc.of(
                        member instanceof Method method ? describe(method.getReturnType()) : CD_void,
                        Arrays.stream(member.getParameterTypes()).map(StandIn::describe).toList()))
                .filter(candidate -> candidate.parameterList().equals(signature.parameterList()))
                .findFirst();
    }

    /** A constructor is not inherited, and Spring's fluent methods may return its own class instead of the interface. */
    private void forward(CodeBuilder code, String name, MethodTypeDesc signature, MethodTypeDesc inherited) {
        code.aload(code.receiverSlot());
        for (int index = 0; index < signature.parameterCount(); index++) {
            code.loadLocal(TypeKind.from(signature.parameterType(index)), code.parameterSlot(index));
        }
        code.invokespecial(describe(base), name, inherited);
        if (!signature.returnType().isPrimitive()) {
            code.checkcast(signature.returnType());
        }
        code.return_(TypeKind.from(signature.returnType()));
    }

    private static void reject(CodeBuilder code, String member) {
        String message = member + " needs Apache Kafka, but the ottla jar has replaced the embedded broker. " + EmbeddedKafkaAdapter.OPT_OUT;
        code.new_(UNSUPPORTED).dup().loadConstant(message).invokespecial(UNSUPPORTED, INIT_NAME, MethodTypeDesc.of(CD_void, CD_String)).athrow();
    }

    private static ClassDesc describe(Class<?> type) {
        return ClassDesc.ofDescriptor(type.descriptorString());
    }
}
