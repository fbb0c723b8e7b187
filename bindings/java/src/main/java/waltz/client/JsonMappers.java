package waltz.client;

import com.fasterxml.jackson.annotation.JsonAutoDetect;
import com.fasterxml.jackson.annotation.JsonSetter;
import com.fasterxml.jackson.annotation.Nulls;
import com.fasterxml.jackson.annotation.PropertyAccessor;
import com.fasterxml.jackson.core.json.JsonWriteFeature;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.MapperFeature;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.PropertyNamingStrategies;
import com.fasterxml.jackson.databind.cfg.CoercionAction;
import com.fasterxml.jackson.databind.cfg.CoercionInputShape;
import com.fasterxml.jackson.databind.introspect.Annotated;
import com.fasterxml.jackson.databind.introspect.AnnotatedParameter;
import com.fasterxml.jackson.databind.introspect.NopAnnotationIntrospector;
import com.fasterxml.jackson.databind.json.JsonMapper;
import com.fasterxml.jackson.databind.module.SimpleModule;
import com.fasterxml.jackson.databind.type.LogicalType;
import java.lang.reflect.AnnotatedElement;
import java.lang.reflect.RecordComponent;
import java.util.Arrays;
import java.util.LinkedHashSet;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;

/** Configures Jackson for typed entities. The application's own mappers have no effect on the log. */
final class JsonMappers {
    private JsonMappers() {
    }

    /** Writes the JSON that all languages share. It ignores unknown fields, which {@link ChangeCodec} finds. */
    static ObjectMapper forChanges() {
        JsonMapper.Builder builder = common().addModule(JsonScalars.shared())
            .disable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES).disable(MapperFeature.ALLOW_COERCION_OF_SCALARS)
            .withCoercionConfig(LogicalType.Textual, text -> Stream
                .of(CoercionInputShape.Integer, CoercionInputShape.Float, CoercionInputShape.Boolean)
                .forEach(shape -> text.setCoercion(shape, CoercionAction.Fail)));
        return builder.addModule(new RequiredComponents()).build();
    }

    /** Writes snapshots, which only Java reads. */
    static ObjectMapper forStates() {
        return common().addModule(JsonScalars.exact()).build();
    }

    private static JsonMapper.Builder common() {
        // The order of a set must be the same in each process that reads it.
        SimpleModule sets = new SimpleModule("sets").addAbstractTypeMapping(Set.class, LinkedHashSet.class);
        return JsonMapper.builder().propertyNamingStrategy(PropertyNamingStrategies.SNAKE_CASE)
            // A method such as `isPaid` is not a field.
            .visibility(PropertyAccessor.GETTER, JsonAutoDetect.Visibility.NONE)
            .visibility(PropertyAccessor.IS_GETTER, JsonAutoDetect.Visibility.NONE)
            .visibility(PropertyAccessor.SETTER, JsonAutoDetect.Visibility.NONE)
            .visibility(PropertyAccessor.FIELD, JsonAutoDetect.Visibility.ANY)
            .enable(DeserializationFeature.FAIL_ON_NUMBERS_FOR_ENUMS)
            .disable(DeserializationFeature.ACCEPT_FLOAT_AS_INT).disable(JsonWriteFeature.WRITE_HEX_UPPER_CASE)
            .addModule(sets).addModule(new JsonAlternatives());
    }

    /** Refuses a missing or null component of a record unless it is optional, as Rust and Python do. */
    private static final class RequiredComponents extends SimpleModule {
        private static final long serialVersionUID = 1;

        @Override
        public void setupModule(SetupContext context) {
            context.appendAnnotationIntrospector(new NopAnnotationIntrospector() {
                private static final long serialVersionUID = 1;

                @Override
                public JsonSetter.Value findSetterInfo(Annotated member) {
                    return member instanceof AnnotatedParameter parameter && isRequired(parameter)
                        ? JsonSetter.Value.forValueNulls(Nulls.FAIL) : JsonSetter.Value.empty();
                }
            });
        }

        private static boolean isRequired(AnnotatedParameter parameter) {
            RecordComponent[] components = parameter.getDeclaringClass().getRecordComponents();
            if (components == null || components.length != parameter.getOwner().getParameterCount()) {
                return false;
            }
            RecordComponent component = components[parameter.getIndex()];
            return component.getType() != Optional.class
                && Stream.<AnnotatedElement>of(component, component.getAccessor(), component.getAnnotatedType())
                    .flatMap(element -> Arrays.stream(element.getAnnotations()))
                    .noneMatch(annotation -> annotation.annotationType().getSimpleName().equals("Nullable"));
        }
    }
}
